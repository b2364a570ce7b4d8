"""How many jobs have run in the last day, and how long they waited and ran."""
