package ruleset

import (
	"github.com/google/nftables/expr"

	"shoal.dev/shoal/internal/network"
)

// reg1 is NFT_REG_1 (uapi/linux/netfilter/nf_tables.h).
const reg1 = 1

// HashSourceAddr returns expressions that load the sticky slot of a packet's source address into register 1; see
// [network.StickyTable].
func HashSourceAddr(f network.Family) []expr.Any {
	offset, length := uint32(12), uint32(4) // RFC 791
	if f == network.IPv6 {
		offset, length = 8, 16 // RFC 8200
	}

	return []expr.Any{
		&expr.Payload{
			DestRegister: reg1,
			Base:         expr.PayloadBaseNetworkHeader,
			Offset:       offset,
			Len:          length,
		},
		&expr.Hash{
			SourceRegister: reg1,
			DestRegister:   reg1,
			Length:         length,
			Modulus:        network.StickySlots,
			Seed:           network.StickySeed,
			Type:           expr.HashTypeJenkins,
		},
	}
}
