"""Kills and pauses workers, stewards and nodes while jobs run, and checks every job."""
