package logincheck

import (
	"context"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestExpiredCredentialsAreFoundWithinADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := plantest.New(t)
		for _, prefix := range []string{"a.test", "offline.test"} {
			s.Put(&cluster.RegistryLogin{Spec: cluster.RegistryLoginSpec{Prefix: prefix}})
		}

		var c Checker
		expiry := time.Now().Add(time.Hour)
		go c.Run(t.Context(), s.Store, func(_ context.Context, l *cluster.RegistryLogin) error {
			switch {
			case l.Key() == "offline.test":
				return errdefs.ErrUnavailable
			case l.Password != "new" && time.Now().After(expiry):
				return errdefs.ErrUnauthenticated
			}
			return nil
		})

		expectAfter := func(d time.Duration, isRefused bool) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if want := map[string]bool{"a.test": isRefused}; !maps.Equal(c.Refused(), want) {
				t.Errorf("got %v, want %v", c.Refused(), want)
			}
		}

		expectAfter(checkInterval, false) // the registry was asked only once
		expectAfter(scanInterval, true)
		plantest.Change(s, "a.test", func(l *cluster.RegistryLogin) { l.Password = "new" })
		expectAfter(scanInterval, false)
	})
}
