package sockets

import "strconv"

// Listens reports whether the network namespace of process pid has a listening TCP or unconnected UDP socket on a
// non-loopback address. An error means that the process has exited or is exiting.
func Listens(pid int) (listens bool, _ error) {
	for protocol, open := range listeningStates {
		err := scanSockets(strconv.Itoa(pid), protocol, func(s socket) bool {
			listens = listens || (s.state == open && !s.addr.IsLoopback())
			return !listens
		})
		if listens {
			return true, nil
		}
		if err != nil {
			return false, err
		}
	}

	return false, nil
}
