"""Compresses rarely changed keys into blocks of adjacent keys.

Each member decides independently which keys to pack: no reply, event or digest depends on it. Three
rules ensure this.

1. Only versions older than all history in memory are packed, and no claimed keys. A packed key thus
   looks the same at every revision that can be read without the archive.
2. A current key is either packed or unpacked. A change of one key first unpacks it.
3. Blocks and pages are replaced, never changed, so a copy of the table is a list of its pages.
"""
