"""Plans for the actions that a person confirms in the console or in a command.

`plan` has the mechanism. Every other module has the plans of one subject.
"""
