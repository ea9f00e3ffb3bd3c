# Stands in for a program that calls `balsa::machine::replay`. With arguments it goes another way once it has applied
# the record at offset $1: it gives another reply, or stops for the kind of error $2, or has another state if $2
# is `state`. A snapshot counts as 1000 records.
applied=0
while read -r ask; do
    if [[ $ask =~ ^\{\"[Rr]estore ]]; then
        applied=1000
        continue
    fi
    if [[ $ask =~ \"count\":([0-9]+) ]]; then
        applied=$((applied + BASH_REMATCH[1]))
        continue
    fi
    reply=usual state=MQ== stopped=null # the state is 1, in base64
    if [[ $# -gt 0 && $applied -gt $1 ]]; then
        case ${2-} in
            state) state=Mg== ;;
            '') reply=other ;;
            *) reply=other stopped="[\"$2\",\"it cannot\"]" ;;
        esac
    fi
    digest=$reply$state
    [[ $ask =~ true ]] || state=
    echo "its own words"
    printf 'balsa-replay {"digest":"%s","commands":%d,"stopped":%s,"answer":"%s","state":"%s"}\n' \
        "$digest" "$applied" "$stopped" "$reply" "$state"
done
