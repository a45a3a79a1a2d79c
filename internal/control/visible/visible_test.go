package visible

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/logquery"
)

func viewOf(grants ...cluster.Grant) View { return For(roles.Person{Name: "anna", Grants: grants}) }

// A misspelled or renamed field would silently be left out.
func TestPublicFieldsExist(t *testing.T) {
	var check func(typ reflect.Type)
	check = func(typ reflect.Type) {
		if typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice {
			check(typ.Elem())
			return
		}

		for name := range strings.FieldsSeq(publicFields[typ.String()]) {
			field, ok := typ.FieldByName(name)
			if !ok || len(field.Index) > 1 || field.Type.Kind() == reflect.Map {
				t.Errorf("%s has no field %s that can be copied", typ, name)
				continue
			}
			check(field.Type)
		}
	}

	for _, response := range []any{
		swarm.Service{}, swarm.Task{}, swarm.Secret{}, swarm.Config{}, swarm.Node{}, network.Inspect{}, system.Info{},
		system.VersionResponse{}, shoalapi.Steps{}, shoalapi.JobSchedule{}, shoalapi.ServiceScale{},
		shoalapi.FileVersion{}, cluster.Explanation{}, cluster.EdgeStatus{}, cluster.VolumeStatus{},
		cluster.AlertList{}, cluster.Silence{}, cluster.Audit{},
	} {
		check(reflect.TypeOf(response))
	}
}

func TestUnlistedTypesAreEmpty(t *testing.T) {
	type future struct{ Password string }
	if got := Public(viewOf("operator"), []*future{{"hunter2"}}); got[0].Password != "" {
		t.Errorf("an operator got %+v", got[0])
	}
	if got := Public(viewOf("admin"), future{"hunter2"}); got.Password == "" {
		t.Error("an admin got nothing")
	}
}

func TestEvents(t *testing.T) {
	attributes := map[string]string{"name": "a", "role.new": "manager", "future": "hunter2"}
	for _, c := range []struct {
		name  string
		view  View
		event engine.Event
		want  string // the attributes' names, or "" for no event
	}{
		{"own", viewOf("viewer:shop"), engine.Event{Scope: "swarm", Stack: "shop"}, "name"},
		{"another stack's", viewOf("operator:shop"), engine.Event{Scope: "swarm", Stack: "bank"}, ""},
		{"of no stack", viewOf("operator:shop"), engine.Event{Scope: "swarm"}, ""},
		{"a node's", viewOf("viewer:shop"), engine.Event{Scope: "swarm", IsCommon: true}, "name"},
		{"a node's, for all stacks", viewOf("viewer"), engine.Event{Scope: "swarm", IsCommon: true}, "name role.new"},
		{"a node's, without a role", viewOf(), engine.Event{Scope: "swarm", IsCommon: true}, ""},
		{"a container's", viewOf("operator"), engine.Event{Type: "container"}, ""},
		{"a container's, for an admin", viewOf("admin"), engine.Event{Type: "container"}, "future name role.new"},
	} {
		c.event.Attributes = attributes
		e, ok := c.view.Event(c.event)
		if got := strings.Join(slices.Sorted(maps.Keys(e.Attributes)), " "); got != c.want || ok != (c.want != "") {
			t.Errorf("%s: got %q and %t, want %q", c.name, got, ok, c.want)
		}
	}
}

func TestLinesOfAStackInAnotherCaseAreDropped(t *testing.T) {
	line := func(stack string) logquery.Message {
		return logquery.Message{Line: &logquery.Line{Source: logquery.Source{Stack: stack}}}
	}

	found := []logquery.Message{line("Shop"), line("shop"), {Summary: &logquery.Summary{}}}
	got := viewOf("viewer:shop").LogMessages(found)
	if len(got) != 2 || got[0].Stack != "shop" || got[1].Summary == nil {
		t.Errorf("got %+v, want the line of shop and the summary", got)
	}
}

func TestViewersGetNoValuesFromFindings(t *testing.T) {
	findings := []cluster.Finding{
		{Kind: cluster.FindingHealthCheck, Message: "fails its health check: hunter2"},
		{Kind: cluster.FindingCertificate, Message: "has no certificate: hunter2"},
		{Kind: cluster.FindingWaiting, Message: "pre_start migrate hunter2"},
	}
	stack := shoalapi.Stack{Services: []shoalapi.StackService{{Findings: findings}}}
	alert := cluster.AlertInfo{Why: findings[0].Message}
	alert.Subject = cluster.AlertSubject{Kind: cluster.KindService, Stack: "shop"}

	for role, want := range map[cluster.Grant]bool{"viewer:shop": false, "operator:shop": true} {
		v := viewOf(role)
		texts := []string{v.AlertCause(&alert)}
		for i := range findings {
			texts = append(texts, v.Stack("shop", stack).Services[0].Findings[i].Message,
				v.Explanation("shop", cluster.Explanation{Findings: findings}).Findings[i].Message)
		}

		for _, text := range texts {
			if got := strings.Contains(text, "hunter2"); got != want {
				t.Errorf("%s gets %q; want the value shown: %t", role, text, want)
			}
		}
	}
}
