"""Codecs change arguments and results on their way to the cluster: chain.py applies them."""
