"""A cluster member. driver.py is its main loop, and serve.py runs it as a process."""
