"""Types and validation for individual job fields. No I/O, and no dependency on `Job`.

names, limit_names, templates  names that users give, and names made from arguments
tag_templates                  the tags that are made from arguments
partition_names                the date or time, and the source, that a job's data belongs to
fillings                       detects different values that give the same unique key
owners                         the durable functions that share a job by its unique key
lineage                        the position of a job in its family
headers, zones                 the headers of a job; time zones
encoded, bad_arguments         arguments that codecs have encoded, or that do not fit
depth                          the limit on the nesting of values
cause_codes                    why an attempt or a job ended, independently of the message
tracebacks, secret_patterns    the line that names an error; what to hide in it
failing                        what a job with default retries stores about its failures
stage_note                     what the steward tells a job about its pipeline stage
stored_fields, unknown_fields  the format level of a field; keeping those of newer releases
type_notes                     the classes and unset fields that a value's plain form loses
private_fields                 keeps stored bookkeeping out of public JSON
"""
