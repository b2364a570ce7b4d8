"""`coord demo index`: a cluster builds a search index while some of its processes are killed."""
