"""One member of a cluster: driver.py is its loop, serve.py the process around it."""
