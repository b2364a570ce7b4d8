"""Options and helpers shared by the job commands.

application, app_name                     the option `-A`
job_store, schedule_store                 connect a command to its job space
job_options, job_flags                    a job and its arguments as options
run_params, removed_options               `--param`, and the options that say what was cleaned up
approval_options, period_option           approve the results of a pipeline; find a run by its data
data_files, data_lines, yaml_text         JSON, YAML and TOML files, and the line of an error
pipeline_source                           a pipeline from a file or a module
confirmation, known_names, skipped_undos  questions and warnings
recovery                                  the options and steps that bring jobs back
decoding                                  decodes a job with the application's codecs
redraw                                    `--watch`
"""
