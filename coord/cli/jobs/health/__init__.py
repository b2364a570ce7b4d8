"""The commands that tell how jobs are doing.

doctor, acknowledge    find problems, and say that one is known
top, errors, activity  the live view; failures by kind; who has changed what
"""
