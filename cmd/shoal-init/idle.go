package main

import (
	"os"
	"syscall"
)

// idleFlag makes this program the whole of the container that `shoal doctor` runs.
const idleFlag = "--idle"

// idle sleeps for a number of seconds of at most four digits, and exits.
func idle(seconds string) {
	const maxDigits = 4
	var left syscall.Timespec
	for i, digit := range seconds {
		if digit < '0' || digit > '9' || i >= maxDigits {
			die(1, "usage: shoal-init --idle SECONDS")
		}

		left.Sec = left.Sec*10 + int64(digit-'0')
	}

	for syscall.Nanosleep(&left, &left) == syscall.EINTR {
		continue
	}

	os.Exit(0)
}
