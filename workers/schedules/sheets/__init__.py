"""Schedules as the rows of a spreadsheet: exports, imports and bulk edits.

csv_file    finds the table in a CSV file, and writes one in which no text is a formula (no I/O)
cells       dates, times, days, numbers and truth values as spreadsheets write them (no I/O)
workbook    finds the table in an .xlsx file (no I/O)
workbook_process  reads an uploaded workbook in a process with limits on time and memory
times       the columns for the scheduled times of a schedule (no I/O)
rows        converts a schedule to a row, and applies a row to a schedule (no I/O)
headings    finds the column that a heading stands for (no I/O)
matching    applies a sheet's layout to a table, and names its rows (no I/O)
heading_zones  reads the time zone in a heading (no I/O)
row_pairs   pairs the rows of a sheet without names with its pushes (no I/O)
row_names   reads what `row_pairs` needs, and finds the schedule of each row
repeated_messages  warns about new rows whose message another schedule sends too (no I/O)
schedule_labels  what to call a schedule whose name was derived from its row (no I/O)
expected_values  says in plain words what a cell must contain (no I/O)
pending_pushes  finds the pushes that are upcoming, overdue or half-sent
form_columns  reads the fields of the form that are not settings themselves (no I/O)
rule_warnings  warns about rules that rarely do what is expected (no I/O)
ownership   finds the schedules whose rows have been deleted from a sheet, and its layout
recognition  finds the sheet of which a file is a new version, and the options to read the file
export      writes schedules as a file
imported_rows  merges a row with what has changed since its last import (no I/O)
exported_rows  merges a row with what has changed since its export (no I/O)
overwritten_edits  reports a row that would replace a newer value (no I/O)
row_import  finds the base of a row, merges it, and applies the user's choice
excluded_days  adds and removes excluded days in a bulk edit (no I/O)
changes     what a file or an edit would change, for people to check before it is applied
"""
