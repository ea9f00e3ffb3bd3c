module overload

go 1.24
