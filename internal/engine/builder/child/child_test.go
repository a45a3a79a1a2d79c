package child

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/engine/builder/wire"
)

func TestADaemonWithAnotherProtocolIsRefused(t *testing.T) {
	c := child{cfg: wire.Settings{Protocol: wire.Protocol + 1, NewRoot: t.TempDir()}}
	if _, err := c.start(t.Context()); !strings.Contains(fmt.Sprint(err), "install both from one release") {
		t.Errorf("got %v, want the advice to install both programs", err)
	}
}
