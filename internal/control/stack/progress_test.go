package stack

import (
	"slices"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestProgressHasOnlyWhatTheClientLacks(t *testing.T) {
	newPart := func(name, state string, outage time.Duration) shoalapi.ProgressPart {
		part := shoalapi.ProgressPart{State: &shoalapi.StackService{Name: name, State: state}}
		if outage > 0 {
			part.State.Outage = &shoalapi.Outage{Length: outage, Patience: time.Hour - outage}
		}

		digest, err := digestPart(part)
		if err != nil {
			t.Fatal(err)
		}

		part.Digest = digest
		return part
	}

	type parts = []shoalapi.ProgressPart
	db, web := newPart("db", "up", 0), newPart("web", "starting", time.Second)
	for name, c := range map[string]struct {
		parts          parts
		sent, outdated []string
		hasChanged     bool
	}{
		"a longer outage":   {parts{db, newPart("web", "starting", time.Minute)}, []string{"web"}, nil, false},
		"another state":     {parts{db, newPart("web", "up", 0)}, []string{"web"}, []string{web.Digest}, true},
		"a removed service": {parts{db}, nil, []string{web.Digest}, true},
	} {
		progress, hasChanged := subtractKnown(c.parts, []string{db.Digest, web.Digest})

		var sent []string
		for _, part := range progress.Parts {
			sent = append(sent, part.State.Name)
		}
		if !slices.Equal(sent, c.sent) || !slices.Equal(progress.Outdated, c.outdated) || hasChanged != c.hasChanged {
			t.Errorf("%s: got %v without %v, changed: %t; want %v without %v, changed: %t",
				name, sent, progress.Outdated, hasChanged, c.sent, c.outdated, c.hasChanged)
		}
	}
}
