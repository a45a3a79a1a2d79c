package cluster

import "regexp"

var systemPath = regexp.MustCompile(`^/$|\.sock$|^/(etc|tmp|var/log)$|` +
	`^/(dev|proc|sys|run|var/run|var/lib/docker|(usr/)?lib/modules|etc/(localtime|timezone|machine-id))(/|$)`)

// IsSystemPath reports whether a clean path of a host holds no service's data. Each node has its own.
func IsSystemPath(path string) bool { return systemPath.MatchString(path) }
