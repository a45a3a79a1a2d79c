package keeper

import (
	"context"
	"testing"

	"shoal.dev/shoal/internal/lib/diskbudget"
)

func TestTheNodeMakesRoomBeforeARefusal(t *testing.T) {
	k := &Keeper{}
	s, other := &volumeState{keeper: k, dir: t.TempDir()}, &volumeState{}
	k.volumes = map[string]*volumeState{"own": s, "other": other}

	const tooMuch = 1 << 60
	other.reserved.Store(tooMuch)

	var asked diskbudget.Amount
	k.cfg.MakeRoom = func(_ context.Context, need diskbudget.Amount) {
		asked = need
		other.releaseRoom()
	}

	if !s.reserveRoom(1) || asked.Bytes != tooMuch+1 {
		t.Errorf("want room after a request for both volumes; asked for %+v", asked)
	}
	if s.reserve(t.Context(), diskbudget.Amount{Inodes: tooMuch}) || asked.Inodes != tooMuch {
		t.Errorf("want a refusal after a request for inodes; asked for %+v", asked)
	}
}
