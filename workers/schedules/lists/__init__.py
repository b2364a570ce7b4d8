"""Lists for people.

listing    finds and sorts schedules
due_times  the due times of one schedule in a period (no I/O)
day_runs   reads the runs of many schedules in a period
day_list   those of all schedules on a day, with what was or will be sent
"""
