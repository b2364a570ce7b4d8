"""Parts of earlier workers and of their doctor, kept only because 0.1.0 and 0.2.0 offered them.

Nothing in coord imports it; `old_names` leads the released paths here.
"""
