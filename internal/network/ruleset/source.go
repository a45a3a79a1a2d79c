package ruleset

import (
	"github.com/google/nftables/expr"

	"shoal.dev/shoal/internal/network"
)

// regFirst is NFT_REG_1 (uapi/linux/netfilter/nf_tables.h).
const regFirst = 1

// BySource puts the number of a packet's slot by its source address into the first register; see [network.Sticky].
func BySource(f network.Family) []expr.Any {
	offset, bytes := uint32(12), uint32(4) // RFC 791
	if f == network.IPv6 {
		offset, bytes = 8, 16 // RFC 8200
	}

	return []expr.Any{
		&expr.Payload{
			DestRegister: regFirst,
			Base:         expr.PayloadBaseNetworkHeader,
			Offset:       offset,
			Len:          bytes,
		},
		&expr.Hash{
			SourceRegister: regFirst, DestRegister: regFirst, Length: bytes,
			Modulus: network.StickySlots, Seed: network.StickySeed, Type: expr.HashTypeJenkins,
		},
	}
}
