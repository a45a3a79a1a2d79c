package agent_test

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestARefusedNodeDialsRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.refused = true
		f.startAgent()
		settle(time.Minute)

		before := f.dialCount()
		settle(10 * time.Minute)
		if n := f.dialCount() - before; n < 10 || n > 20 {
			t.Errorf("%d attempts in ten minutes", n)
		}
	})
}
