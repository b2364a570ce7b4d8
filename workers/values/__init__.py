"""Converts arguments and results to the plain form that is stored, and restores them.

Plain form:
  plain             converts values to built-in types and back
  annotation_forms  reduces an annotation to classes and unions
  conversion        converts input part by part, if no library knows its whole annotation
  pydantic_types    converts and validates the types of Pydantic
  excluded_fields   finds the fields that a class excludes, and removes them from plain forms
  rounding          numbers in requests and files that a float cannot hold

Type notes, which record what the plain form loses:
  note_writer       records the classes and unset fields of a value in a type note
  note_reader       restores a value with its type note
  allowed_classes   the classes that an annotation allows
  class_traits      whether creating an object of a class runs code
  rebuilding        lets an object's own code create the attributes that are not stored
  unstored_attributes  checks that these attributes will have the same values on arrival
  object_state      the attributes of an object that its plain form loses
  older_notes       the private attributes in the notes of an earlier release

Objects in journals:
  classes           stores and restores the state of an object, without running its code
  qualified_names   names a class or a function, and finds it again
  former_classes    the earlier names of coord's own classes
  older_shapes      the shapes in the journals of an earlier release
  http_values       the httpx and Requests objects in a step's exception
"""
