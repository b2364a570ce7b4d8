"""The public names that have better replacements, which `dir` and the API reference omit.

They keep working, and docs/reference/older-forms.md lists them.
"""

OLDER_NAMES = {
    "coord.workers": (
        "CrewSettings Ending Found JobThere KeyLayout NotMendable PipelineRuns StillFilling Term"
    ),
    "coord.recipes": "Sighting What",
    "coord.recipes.blocking": "Face",
}
