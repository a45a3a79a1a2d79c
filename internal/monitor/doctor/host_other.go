//go:build !linux

package doctor

// ThisHost returns nil, because only Linux hosts can be examined.
func ThisHost() *Host { return nil }
