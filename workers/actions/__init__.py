"""Plans for the actions that a person confirms in the console or in a command.

`plan` has the mechanism, and `approvals` what makes a stop ask again. `recipes` has the changes of
settings, services and item queues. Every other module has the plans of one subject.
"""
