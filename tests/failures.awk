# Prints the first and last lines of each failed test in a log of nextest, and then its summary. Of any other log, the last lines.
function flush(    i) {
  if (count && ++failures <= 5)
    for (i = 1; i <= count; i++)
      if (i <= 25 || i > count - 25) print block[i]
      else if (i == 26) print "    [" count - 50 " lines omitted]"
  count = 0
}
{ gsub(/\033\[[0-9;]*m/, ""); $0 = substr($0, 1, 600); last[NR % 60] = $0 }
/^ +Summary \[/ { flush(); in_summary = 1 }
in_summary { if (++summary_lines <= 30) print; next }
/^ +[A-Z][A-Z +-]+ \[[ >]*[0-9.]+s\]/ { flush(); in_failure = $1 ~ /FAIL|TIMEOUT|ABORT|^SIG/ }
in_failure && NF { block[++count] = $0 }
END {
  flush()
  if (!failures && !in_summary) for (i = (NR > 60 ? NR - 59 : 1); i <= NR; i++) print last[i % 60]
}
