//go:build !race

package main

import (
	"context"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/dist"
	"shoal.dev/shoal/lab/cloudtest"
)

// providerConsole is what a person can do to a server without Shoal.
type providerConsole interface {
	PowerOff(n int)
	Destroy(n int)
}

func (w *world) switchOff(h *host) {
	h.isDead = true
	w.account.(providerConsole).PowerOff(h.number)
	w.idle()
}

func restoreOne() command { return order(cloud.Order{Size: size(1, 0), Purpose: cloud.ForRestore}, "") }

func addKey(user string) command {
	key := cloud.NewKey(makeKey(user))
	return newCommand(func(ctx context.Context, o *cloud.Operator) error { return o.AddKey(ctx, key) })
}

func removeKey(user string) command {
	key := cloud.NewKey(makeKey(user))
	return newCommand(func(ctx context.Context, o *cloud.Operator) error { return o.RemoveKey(ctx, key.Fingerprint) })
}

func (w *world) wantAdvice(words ...string) {
	w.t.Helper()
	got := strings.Join(strings.Fields(strings.Join(w.list().Advice, " ")), " ")
	for _, word := range words {
		if !strings.Contains(got, word) {
			w.t.Errorf("ls advises %q, want %q in it", got, word)
		}
	}
}

// wantRestored checks that one restored server has the address, and how many lost servers have kept their data.
func (w *world) wantRestored(address string, kept int) {
	w.t.Helper()
	w.idle()

	report, manager := w.list(), w.contexts["prod"]
	if len(report.Members) != 1 || report.Members[0].Status != cloud.StatusReady || report.Address != address {
		w.t.Errorf("got %+v, want one ready server at %s", report, address)
	}
	if !manager.isUp() || !manager.swarm.isRestored {
		w.t.Errorf("the context leads to %+v, want the restored server", manager)
	}
	if w.provider == cloud.Hetzner && w.routes[address] != manager {
		w.t.Errorf("the address leads to %+v, want the restored server", w.routes[address])
	}
	if got := (cloud.Inventory{Others: report.Resources}).ListKept(); len(got) != kept {
		w.t.Errorf("the account keeps %+v, want the data of %d lost servers", got, kept)
	}
}

func TestTheOnlyServerDiesTwice(t *testing.T) {
	forEachProvider(t, func(t *testing.T, provider string) {
		inWorld(t, provider, func(w *world) {
			empty := w.account.List()
			w.setUp(size(1, 0))
			address := w.list().Address

			for deaths := 1; deaths <= 2; deaths++ {
				w.switchOff(w.contexts["prod"])
				w.wantAdvice("no server is running", "shoal cloud create --type t3.medium --restore REPOSITORY")
				w.wantFailure(create(1, 0), &fault{}, "--restore REPOSITORY")

				w.mayLoseAll = provider == cloud.AWS // where only the disk stays
				w.must(restoreOne())
				w.wantRestored(address, deaths)
				w.wantAdvice("You pay for")
			}

			w.wantFailure(remove(), &fault{}, "--allow data")
			w.mayLoseAll = true
			w.must(remove().allowingData())
			w.wantAccount(empty)
		})
	})
}

func TestRestoreInPlaceOutlastsAKill(t *testing.T) {
	forEachProvider(t, func(t *testing.T, provider string) {
		sweep(t, provider, fault{kills: true}, func(w *world, f *fault) {
			w.setUp(size(1, 0))
			address, earlier := w.list().Address, len(w.hosts)
			w.switchOff(w.own()[0])

			w.mayLoseAll = provider == cloud.AWS // where only the disk stays
			_, _ = w.run(restoreOne(), f)        // it is killed
			w.must(restoreOne())

			w.wantRestored(address, 1)
			if bought := len(w.hosts) - earlier; bought != 1 {
				w.t.Errorf("%d servers were bought, want 1", bought)
			}
		})
	})
}

func TestRestoreFromANewLaptopAfterTheServerWasDeleted(t *testing.T) {
	forEachProvider(t, func(t *testing.T, provider string) {
		inWorld(t, provider, func(w *world) {
			w.setUp(size(1, 0))
			address := w.list().Address
			w.idle()

			w.mayLoseAll = true
			w.account.(providerConsole).Destroy(w.own()[0].number)
			w.idle()
			w.wantAdvice("no working server", "--restore REPOSITORY")
			w.wantFailure(create(1, 0), &fault{}, "--restore REPOSITORY")

			w.must(restoreOne().by("the new laptop"))
			w.must(addKey("the user").by("the new laptop"))
			w.wantRestored(address, map[string]int{cloud.AWS: 1}[provider])
		})
	})
}

func TestTheLaptopIsLost(t *testing.T) {
	const lost, colleague, bought = "the user", "Ann", "the new laptop"
	forEachProvider(t, func(t *testing.T, provider string) {
		inWorld(t, provider, func(w *world) {
			empty := w.account.List()
			w.setUp(size(1, 1))
			w.must(addKey(colleague))

			forgotten := scale(nil, "").by(bought)
			forgotten.name = "shop"
			w.wantFailure(forgotten, &fault{}, "no swarm shop, only prod and prod2")

			w.must(addKey(bought).by(colleague))
			w.wantFailure(removeKey(bought).by(bought), &fault{}, "lock you out")

			worker := w.own()[1]
			worker.isDead = true
			w.wantFailure(removeKey(lost).by(bought), &fault{}, "may still admit the key")
			worker.isDead = false
			w.must(addKey(colleague).by(bought)) // which must not spread the worker's keys
			w.must(scale(size(1, 2), "").by(bought))
			if keys := w.own()[2].Keys; slices.Contains(keys, makeKey(lost)) {
				w.t.Errorf("a new server admits %q, with the lost key", keys)
			}

			w.must(removeKey(lost).by(bought))
			w.must(replace(cloudtest.Large).by(colleague))
			want := slices.Sorted(slices.Values([]string{makeKey(colleague), makeKey(bought)}))
			for _, h := range w.own() {
				if got := slices.Compact(slices.Sorted(slices.Values(h.Keys))); !slices.Equal(got, want) {
					w.t.Errorf("host %d admits %q, want %q", h.number, got, want)
				}
			}

			w.mayLoseAll = true
			w.must(remove().allowingData().by(bought))
			w.wantAccount(empty)
		})
	})
}

func TestAKeyThatCannotLogInBuysNothing(t *testing.T) {
	forEachProvider(t, func(t *testing.T, provider string) {
		inWorld(t, provider, func(w *world) {
			empty := w.account.List()
			w.wantFailure(create(1, 0).by(userWithoutPrivateKey), &fault{}, "cannot log in")
			w.settle()
			w.wantAccount(empty)
		})
	})
}

func TestProtectionIsMirrored(t *testing.T) {
	mirror := newCommand(func(ctx context.Context, o *cloud.Operator) error { return o.MirrorProtection(ctx) })
	forEachProvider(t, func(t *testing.T, provider string) {
		inWorld(t, provider, func(w *world) {
			w.setUp(size(1, 0))
			s := w.own()[0].swarm
			s.protected = []string{"shop"}
			w.wantAdvice("turn on the provider's deletion lock")
			w.must(mirror)

			w.must(replace(cloudtest.Large))
			w.settle()
			w.describeEnd() // which fails on any advice
			w.wantFailure(remove().allowingData().by("a stranger"), &fault{}, "shows that a stack is protected")
			w.wantFailure(remove().allowingAll(), &fault{}, "shoal stack unprotect shop")

			s.protected = nil
			w.wantAdvice("turn off the provider's deletion lock")
			w.must(scale(nil, ""))
			w.describeEnd()
		})
	})
}

func TestTheAddressLeavesADeadManager(t *testing.T) {
	inWorld(t, cloud.Hetzner, func(w *world) {
		w.setUp(size(3, 0))
		address := w.list().Address
		w.routes[address].isDead = true
		w.wantAdvice("Your sites are down", "To move it: shoal cloud scale")

		if plan := w.must(scale(nil, "")).Plan; len(plan) != 1 || !w.routes[address].isUp() {
			w.t.Errorf("after the plan %q, the address leads to %+v; want one step to a working server",
				plan, w.routes[address])
		}
	})
}

func TestAServerStaysUntilTheAddressReachesItsSuccessor(t *testing.T) {
	inWorld(t, cloud.Hetzner, func(w *world) {
		w.setUp(size(1, 0))
		old, address := w.own()[0], w.list().Address

		w.isRouteBroken = true
		w.wantFailure(replace(cloudtest.Large), &fault{}, "to answer at "+address)
		if !old.isUp() || old.node.IsDrained || w.routes[address] != old {
			w.t.Errorf("the old node is %+v, and the address leads to host %d; want both as before",
				old.node.Node, w.routes[address].number)
		}
	})
}

func TestAHungServerOfAnUnguardedStackCanBeStoppedSafely(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		w.createByHand(dist.AWSTemplate, size(1, 0))
		address, hung := w.list().Address, w.own()[0]
		hung.isDead = true

		w.wantAdvice("Before you stop any server, run: shoal cloud scale")
		w.wantFailure(scale(nil, ""), &fault{}, "--restore REPOSITORY")
		w.switchOff(hung) // which must not delete it

		w.mayLoseAll = true
		if total := w.must(restoreOne()).Monthly; total != 0 {
			w.t.Errorf("the swarm is said to cost %.2f a month, although only the disk has a price", total)
		}
		w.wantRestored(address, 1)
	})
}

func (w *world) wantRefusedEverywhere(user string) {
	w.t.Helper()
	for _, h := range w.own() {
		if slices.Contains(h.Keys, makeKey(user)) {
			w.t.Errorf("host %d admits %s", h.number, user)
		}
	}
}

func TestARemovedKeyDoesNotReturn(t *testing.T) {
	forEachProvider(t, func(t *testing.T, provider string) {
		inWorld(t, provider, func(w *world) {
			w.setUp(size(3, 0))
			w.must(addKey("Ann"))

			oldest := w.own()[0]
			oldest.isDead = true
			w.wantFailure(removeKey("Ann"), &fault{}, "may still admit the key")
			oldest.isDead = false

			w.must(replace("", w.nameOf(oldest)))
			w.wantRefusedEverywhere("Ann")
		})
	})
}

func TestAKeyThatOnlyTheStackHasCanBeRemoved(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		w.setUp(size(1, 0))
		w.must(addKey("Ann"))
		w.own()[0].Keys = []string{makeKey("the user")}

		w.must(removeKey("Ann"))
		w.must(replace(cloudtest.Large))
		w.wantRefusedEverywhere("Ann")
	})
}

func TestAKeyLeavesTheServersAlthoughTheStackCannotChange(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		w.setUp(size(3, 0))
		w.must(addKey("Ann"))
		w.mayLoseAll = true
		w.aws().Destroy(w.own()[2].number)
		w.idle()

		w.wantFailure(removeKey("Ann"), &fault{}, "future servers are unchanged")
		w.wantRefusedEverywhere("Ann")
		w.wantAdvice("shoal cloud scale --managers 3")
	})
}

func TestADrillSparesALostSwarmsDisk(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		w.setUp(size(1, 0))
		w.mayLoseAll = true
		w.aws().Destroy(w.own()[0].number)
		w.idle()
		w.aws().DeleteStackByHand("prod")
		w.idle()

		drill := order(cloud.Order{Size: size(1, 0), Purpose: cloud.ForDrill}, "")
		w.wantFailure(drill, &fault{}, "keeps data of the lost swarm")
		w.wantKeptDisks(1)
	})
}

func TestADiskThatIsAttachedForARescueStaysListed(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		w.setUp(size(1, 0))
		w.switchOff(w.own()[0])
		w.mayLoseAll = true
		w.must(restoreOne())

		w.aws().AttachFreeDisks(w.own()[0].number)
		w.wantFailure(remove(), &fault{}, "of a lost server", "--allow data")
	})
}

func TestAServerIsKnownAfterAStopAndAStart(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		w.setUp(size(1, 0))
		h := w.own()[0]
		w.switchOff(h)

		h.isDead = false
		w.aws().PowerOn(h.number, h.address())
		clear(w.knownHosts) // as for a new address
		w.settle()
		if got, want := w.describeEnd(), smallManager+withData; got != want {
			w.t.Errorf("the swarm is %q, want %q", got, want)
		}
	})
}
