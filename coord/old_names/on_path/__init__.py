"""Contains only old import names, because `coord.pth` adds this folder to `sys.path`."""
