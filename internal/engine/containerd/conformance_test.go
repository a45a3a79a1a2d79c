package containerd

import (
	"testing"

	"shoal.dev/shoal/internal/engine/enginetest"
)

func TestConformance(t *testing.T) {
	fx := sharedFixture(t)
	img, err := busybox("remote")
	if err != nil {
		t.Fatal(err)
	}

	remote := fx.push(t, "team/busybox:1", img)
	enginetest.Run(t, func(t *testing.T) enginetest.Fixture {
		return enginetest.Fixture{
			Engine:  fx.engine,
			Image:   "busybox:test",
			Remote:  remote,
			Command: script,
		}
	})
}
