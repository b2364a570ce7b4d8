"""How earlier workers got their jobs, kept only because 0.1.0 and 0.2.0 offered these modules.

Nothing in coord imports it; `old_names` leads the released paths here.
"""
