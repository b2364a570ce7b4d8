"""What clients and nodes say to each other, and what the log stores: types and encoding. No I/O."""
