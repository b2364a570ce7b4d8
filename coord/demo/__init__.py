"""The demonstration: a cluster builds a search index while some of its processes are killed.

Its commands are in `coord.cli.demo`.

The application:
  app, pipeline, keys  its jobs, their stages, and what they store
  corpus, texts        finds and reads the files to index; sample texts
  words, partials      splits text into words; the words of one batch of files
  elected_build        the elected worker merges those batches
  full_text, search    builds the index; queries it
  files                writes a file completely or not at all

Running it:
  director           starts the processes, kills some, and checks the result
  processes, member  the processes of members and workers; the program of a worker
  count              counts the words without a cluster, for that check
  view, display      reads the progress, and shows it
  summary            the final report
"""
