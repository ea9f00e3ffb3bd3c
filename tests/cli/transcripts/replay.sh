# Stands in for a program that calls `balsa::machine::replay`. With arguments it goes another way once it has applied
# the record at offset $1: it gives another reply, or stops for the kind of error $2.
applied=0
while read -r ask; do
    if [[ $ask =~ \"count\":([0-9]+) ]]; then
        applied=$((applied + BASH_REMATCH[1]))
        continue
    fi
    reply=usual stopped=null
    if [[ $# -gt 0 && $applied -gt $1 ]]; then
        reply=other
        [[ $# -gt 1 ]] && stopped="[\"$2\",\"it cannot\"]"
    fi
    echo "its own words"
    echo "balsa-replay {\"digest\":\"$reply\",\"commands\":$applied,\"stopped\":$stopped,\"answer\":\"$reply\",\"state\":\"\"}"
done
