"""Reads what earlier releases have stored, and converts it to today's layout. No I/O.

codes  the codes of records that have only a message
edits  the fields that an edit of a schedule lacks

This package is the lowest layer, so that every decoder can use it. Code for old data that needs
the types of a higher layer is in that layer, in a module whose name begins with `older_`.
"""
