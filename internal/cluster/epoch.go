package cluster

import "fmt"

// nonceBits is the width of the random part of an epoch.
const nonceBits = 32

// NextEpoch returns the epoch that follows old. The high half is a counter and the low half is a random nonce.
//
// After a loss of quorum, two survivors may each force a new cluster from the same history. Their record versions are
// then not comparable, and the nonce tells them apart. The higher epoch wins.
func NextEpoch(old uint64, nonce uint32) uint64 {
	return (EpochNumber(old)+1)<<nonceBits | uint64(nonce)
}

// EpochNumber returns the counter of an epoch. It starts at 1 and grows with every forced new cluster or restore.
func EpochNumber(epoch uint64) uint64 {
	if n := epoch >> nonceBits; n > 0 {
		return n
	}
	return epoch
}

// FormatEpoch formats an epoch for messages.
func FormatEpoch(epoch uint64) string {
	if epoch>>nonceBits == 0 {
		return fmt.Sprint(epoch)
	}
	return fmt.Sprintf("%d-%08x", EpochNumber(epoch), uint32(epoch))
}
