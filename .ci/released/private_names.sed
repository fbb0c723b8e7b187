# Maps the private Python modules that the tests of releases up to 0.1.4 import or patch to their present names.
# It rewrites the tests' text, so it also reaches the scripts that they run in other processes.
s/waltz\._comparison/waltz._sql.comparison/g
s/waltz\._declarations/waltz._clients.declarations/g
s/waltz\._functions/waltz._support.functions/g
s/waltz\._idle/waltz._support.idle_connections/g
s/waltz\._marks/waltz._sql.marks/g
s/waltz\._operation/waltz._sql.operation/g
s/waltz\._tracing/waltz._support.tracing/g
s/waltz\._turns/waltz._execution.turns/g
