"""Codecs compress, encrypt or offload arguments and results before they reach the cluster.

codec                                  the interface, and its errors
chain                                  applies the codecs of an application in order
params, sealing                        the same for parameters of runs, and for durable functions
error_outlines                         what stays readable of an encoded error
failures                               decodes the arguments in a pipeline's failure reports
compression, encryption, large_values  the built-in codecs
type_notes                             encodes the stored classes of values
"""
