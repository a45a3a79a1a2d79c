package keeper

import (
	"context"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/link/protocol"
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

func TestARemovedVolumeNeedsNoRoomForItsBackup(t *testing.T) {
	var record protocol.Volume
	record.Home = "a"
	record.Settings.Backup.Schedule = "@daily"
	state := &volumeState{report: cluster.VolumeReport{Size: 1 << 30}}
	k := &Keeper{
		cfg:     Config{NodeID: "a"},
		records: map[string]protocol.Volume{"v": record},
		volumes: map[string]*volumeState{"v": state},
	}

	if got := k.NextBackupRoom().Bytes; got < 1<<30 {
		t.Errorf("got %d bytes, want at least the volume's size", got)
	}

	state.report.Missing = true
	if got, want := k.NextBackupRoom(), diskbudget.ForCopy(diskbudget.Amount{}); got != want {
		t.Errorf("after the removal, got %+v, want %+v", got, want)
	}
}
