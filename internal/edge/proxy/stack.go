package proxy

// requestStackBytes makes the runtime choose a stack of 8 KiB, which a request on the direct path fits into.
const requestStackBytes = 5 << 10

// growStack gives the goroutine the stack that a request needs. HTTP/2 and 3 start each request on a small one. To
// enlarge it, the runtime decodes every frame on it, so once at the start is much cheaper than twice deep down.
//
// Callers pass 0. The index only keeps the compiler from dropping the array, which is never written.
//
//go:noinline
func growStack(index int) byte {
	if index == 0 {
		return 0
	}

	var frame [requestStackBytes]byte
	return frame[index]
}
