"""Builds the definition of a pipeline from job functions and their calls.

stages            converts calls to the jobs of a stage
stage_keys        records the unique key that such a job waits for
pipeline_builder  builds a pipeline from calls that take each other's results
comparable_constants  notes the classes of the constants that `item_key` compares
placeholder       stands for such a result while the pipeline is built
pipeline_data     a pipeline from a file, completed from the catalog
"""
