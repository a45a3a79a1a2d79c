package tagcheck_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/control"
)

// brokenForBank fails for the repositories of one stack, at once or at the deadline.
type brokenForBank struct {
	*fakeRegistry
	hangs bool
}

func (r brokenForBank) Resolve(ctx context.Context, ref string, a *registry.AuthConfig) (digest.Digest, error) {
	if !strings.Contains(ref, "/bank/") {
		return r.fakeRegistry.Resolve(ctx, ref, a)
	}

	if r.hangs {
		<-ctx.Done()
	}
	return "", errors.New("cannot pull " + ref)
}

func TestARepositorysFailureStaysWithIt(t *testing.T) {
	for _, hangs := range []bool{false, true} {
		runWorld(t, func(w *world) {
			const count = 8 // checks begin in the order of the IDs, which are random
			for i := range count {
				w.create(fmt.Sprint("bank_", i), fmt.Sprintf("r.test/bank/r%d:1", i), "1h", "update")
				w.create(fmt.Sprint("shop_", i), fmt.Sprintf("r.test/shop/r%d:1", i), "1h", "update")
			}

			w.endTerm()
			w.control = control.New(brokenForBank{w.registry, hangs})
			w.control.Activate(&control.Manager{Store: w.store, ReadBarrier: func(context.Context) error { return nil }})
			w.beginTerm()

			w.serve("v2", nil, time.Hour+25*time.Second)
			for i := range count {
				failure := w.service(fmt.Sprint("shop_", i)).TagStatus().Failure
				if strings.Contains(failure, "bank") || failure != "" && !hangs {
					w.Errorf("hangs %t: shop has the failure %q", hangs, failure)
				}
			}

			w.serve("v2", nil, 30*time.Minute)
			for i := range count {
				w.wantVersion(fmt.Sprint("shop_", i), "v2")
			}
		})
	}
}
