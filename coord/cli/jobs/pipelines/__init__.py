"""`coord pipeline`: starts, inspects and repairs pipelines.

pipeline         the group, and the commands that change a pipeline
pipeline_show    `show` and `wait`
pipeline_review  `approve` and `reject`
"""
