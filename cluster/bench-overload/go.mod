module bench-overload

go 1.24
