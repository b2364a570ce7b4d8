"""What each request does to the keys.

checks, overlap               refuse a request before it is proposed
txn, compares                 transactions
edits, plain, columns         put and delete, and their fast paths
claims                        keys that are renamed under a lease
reads, ranges                 reads from the applied state
folders, range_size, content  the folders, the size and the encoding of a range
"""
