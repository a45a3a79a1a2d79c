package cluster

import (
	"testing"
	"time"
)

func TestKeep(t *testing.T) {
	for text, want := range map[string]Retention{
		"7d,4w,12m": {Days: 7, Weeks: 4, Months: 12},
		" 48H, 2y ": {Hours: 48, Years: 2},
		"All":       {},
	} {
		s := VolumeSettings{Backup: BackupSettings{Keep: Retention{Days: 1}}}
		if err := s.Apply(map[string]string{LabelKeep: text}); err != nil || s.Backup.Keep != want {
			t.Errorf("%q: got %+v, %v", text, s.Backup.Keep, err)
		}
	}

	for _, text := range []string{"7", "d", "0d", "-1d", "30d,1d", "7d4w", "1.5y", "1,000d", "30min"} {
		if new(VolumeSettings).Apply(map[string]string{LabelKeep: text}) == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestSchedulesAreStoredForOlderNodes(t *testing.T) {
	for text, want := range map[string]string{
		"offsite":           "0 2 * * *",
		"offsite 0 2 * * 7": "0 2 * * 0",
		"offsite CRON_TZ=Europe/Berlin 0 2 * * *": "CRON_TZ=Europe/Berlin 0 2 * * *",
	} {
		var s VolumeSettings
		if err := s.Apply(map[string]string{LabelBackup: text}); err != nil || s.Backup.Schedule != want {
			t.Errorf("%q: got %q, %v; want %q", text, s.Backup.Schedule, err, want)
		}
	}
}

func FuzzBackupSettings(f *testing.F) {
	f.Add("offsite 0 2 * * *", "7d,4w")
	f.Add("offsite", "")
	f.Fuzz(func(t *testing.T, backup, keep string) {
		var s VolumeSettings
		last := BackupState{Saved: BackupOutcome{At: time.Date(2026, 1, 1, 2, 0, 0, 0, time.UTC)}}
		err := s.Apply(map[string]string{LabelBackup: backup, LabelKeep: keep})
		if due := s.Backup.Due(last); err == nil && !due.After(last.Saved.At) {
			t.Errorf("the next backup is due at %s", due)
		}
	})
}

func TestBackupStateOutlastsAMoveButNotItsPlace(t *testing.T) {
	v := &Volume{Home: "a", Epoch: 3, FormerBackup: BackupState{Place: "one", Epoch: 2, ID: "new"}}
	v.Reports = map[string]VolumeReport{"a": {Backup: BackupState{Place: "one", Epoch: 1, ID: "old"}}}
	for place, want := range map[string]string{"one": "new", "two": ""} {
		v.Settings.Backup.Place = place
		if got := v.BackupState(); got.ID != want {
			t.Errorf("in %s: got %+v", place, got)
		}
	}
}
