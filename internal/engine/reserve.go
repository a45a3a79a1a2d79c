package engine

// DiskReserve returns how many bytes of a disk of this size builds and pushes leave free: a twentieth, within bounds.
func DiskReserve(size int64) int64 {
	const least, most = 256 << 20, 2 << 30
	return min(max(size/20, least), most)
}
