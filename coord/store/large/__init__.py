"""Large values, which are stored separately from their keys.

values     a value that is in memory or on disk, and is read only when its bytes are needed
locations  how blocks of keys and chunks of history refer to values on disk
answers    reads the values of replies and events before they leave the store
"""
