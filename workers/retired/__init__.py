"""Obsolete worker and doctor code, kept because it was public in 0.1.0 and 0.2.0.

coord does not use this package. `old_names` redirects the released import paths to it.
"""
