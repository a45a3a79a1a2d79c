package cluster

import (
	"testing"
)

func TestLongFreezeNeedsNoLease(t *testing.T) {
	if new(VolumeSettings).Apply(map[string]string{LabelFreeze: "121s"}) == nil {
		t.Error("a freeze above the highest limit is accepted")
	}

	for freeze, wantErr := range map[string]bool{"": false, "20s": false, "21s": true, "2m": true} {
		labels := map[string]string{LabelFreeze: freeze}
		if err := new(VolumeSettings).Apply(labels); err != nil {
			t.Errorf("freeze %q: %v", freeze, err)
		}

		leased := VolumeSettings{Copies: 1, RecoverAfter: LeaseDuration}
		if err := leased.Apply(labels); (err != nil) != wantErr {
			t.Errorf("freeze %q with a lease: got %v, want an error: %t", freeze, err, wantErr)
		}
	}
}
