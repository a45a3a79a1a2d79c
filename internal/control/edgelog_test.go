package control_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestTheAccessLogsMode(t *testing.T) {
	const none = httproute.LogMode("no edge")
	for _, tt := range []struct {
		before, asked, want httproute.LogMode
		wantErr             string
	}{
		{none, "", httproute.LogAll, ""},
		{none, httproute.LogOff, httproute.LogOff, ""},
		{"", "", "", ""},
		{"", httproute.LogErrors, httproute.LogErrors, ""},
		{httproute.LogErrors, "", httproute.LogErrors, ""},
		{"", "some", "", "give all, errors or off"},
	} {
		c, s := newEdgeControl(t)
		settings := edgeSpec
		if tt.before != none {
			settings.AccessLog = tt.before
			_, err := s.Update(t.Context(), func(tx *store.Tx) error {
				tx.Write(store.Create(&cluster.Edge{Enabled: true, Spec: settings}))
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}

		settings.AccessLog = tt.asked
		err := c.EnableEdge(t.Context(), settings)
		if (err == nil) != (tt.wantErr == "") || !strings.Contains(fmt.Sprint(err), tt.wantErr) {
			t.Fatalf("%+v: got %v", tt, err)
		}
		if got := s.Snapshot().Edge().Spec.AccessLog; got != tt.want {
			t.Errorf("%+v: got the mode %q", tt, got)
		}
	}
}

func TestTheAccessLogsLabelIsChecked(t *testing.T) {
	spec := labeledSpec("web", cluster.LabelAccessLog, "true")
	if err := cluster.ValidateServiceSpec(spec); !strings.Contains(fmt.Sprint(err), "all, errors or off") {
		t.Errorf("got %v", err)
	}
}
