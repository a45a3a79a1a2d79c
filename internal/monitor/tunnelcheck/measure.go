package tunnelcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"shoal.dev/shoal/internal/network/probe"
)

const (
	// maxRounds limits the rounds of one direction.
	maxRounds = 24
	// ladderSteps is the number of rising sizes in a round.
	ladderSteps = 16
	// attempts is how many rounds must lack a size, though their small packets arrive, before it counts as lost.
	attempts = 5
	// roundTimeout is how long a round waits for a small packet. What comes later counts in the next round.
	roundTimeout = 400 * time.Millisecond
	// reorderDelay is how long a round goes on after a small packet, which may have overtaken the others.
	reorderDelay = 20 * time.Millisecond
	// plainPatience and encryptedPatience are how many silent rounds in a row make a tunnel count as dead. WireGuard
	// repeats a lost handshake only after five seconds.
	plainPatience     = 5
	encryptedPatience = 15
)

// direction holds what is known about one direction of a tunnel.
type direction struct {
	from, to *side
	via      string // the relay's name, if any

	largest int         // the size of the largest intact packet with a checksum, or 0 if none has arrived
	bare    bool        // a packet without a checksum has arrived
	corrupt int         // the number of packets with a wrong checksum
	tried   map[int]int // by size, the rounds that had it and whose small packets arrived
}

// works reports whether a packet of full size has arrived.
func (d *direction) works() bool { return d.largest >= d.from.end.MTU }

// measure sends rounds until it knows the largest packet that arrives.
func (d *direction) measure(ctx context.Context) error {
	patience := plainPatience
	if d.from.end.Encrypted {
		patience = encryptedPatience
	}

	d.tried = map[int]int{}
	silent := 0
	for round := range uint8(maxRounds) {
		answered, err := d.runRound(ctx, round)
		if err != nil || d.works() {
			return err
		}

		silent++
		if answered {
			silent = 0
		}

		if d.tried[d.largest+1] >= attempts || d.largest == 0 && silent >= patience {
			return d.to.send(ctx, nil) // the silence of a node that hangs says nothing about the tunnel
		}
	}

	return fmt.Errorf("too many packets from %s to %s are lost to tell which sizes arrive", d.from.Name, d.to.Name)
}

// runRound sends a round, records what arrives, and reports whether a small packet of this round was among that.
func (d *direction) runRound(ctx context.Context, round uint8) (answered bool, err error) {
	sizes := d.nextSizes()
	var packets []probe.Packet
	for _, size := range sizes {
		packets = append(packets, probe.Packet{Size: size, Round: round})
	}

	full := probe.Packet{Size: d.from.end.MTU, Round: round}
	small := probe.Packet{Size: probe.MinSize, Round: round}
	bare := probe.Packet{Size: probe.MinSize, Round: round, Bare: true}
	if err := d.from.send(ctx, append(packets, full, full, bare, bare, small, small)); err != nil {
		return false, err
	}

	timer := time.NewTimer(roundTimeout)
	defer timer.Stop()

	for !d.works() {
		select {
		case a, open := <-d.to.arrivals:
			if !open {
				return false, d.to.explain(cmp.Or(ctx.Err(), errors.New("it has stopped watching")))
			}

			d.record(a)
			if a == (probe.Arrival{Packet: small}) && !answered {
				answered = true
				timer.Reset(reorderDelay)
				for _, size := range sizes {
					d.tried[size]++
				}
			}
		case <-timer.C:
			return answered, nil
		case <-ctx.Done():
			return false, d.to.explain(ctx.Err())
		}
	}

	return answered, nil
}

// nextSizes returns rising sizes between the largest that has arrived and the next that has not, which it includes.
func (d *direction) nextSizes() []int {
	low, high := max(d.largest, probe.MinSize), d.from.end.MTU
	for size := range d.tried {
		if size > low {
			high = min(high, size)
		}
	}

	var sizes []int
	steps := min(ladderSteps, high-low)
	for i := 1; i <= steps; i++ {
		sizes = append(sizes, low+(high-low)*i/steps)
	}

	return sizes
}

func (d *direction) record(a probe.Arrival) {
	switch {
	case a.Corrupt:
		d.corrupt++
	case a.Bare:
		d.bare = true
	default:
		d.largest = max(d.largest, a.Size)
	}
}
