# Runs the command $1 at a terminal, and prints what that is sent. A return to the line's beginning is `<`, and an escape `^`.
SHELL=/bin/bash script -qec "$1" /dev/null | stdbuf -o0 tr '\r\033' '<^'
