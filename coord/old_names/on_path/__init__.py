"""The only folder of coord on `sys.path` (`coord.pth`), so it holds nothing but the old names."""
