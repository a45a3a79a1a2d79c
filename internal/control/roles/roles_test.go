package roles

import (
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestWhoMayDoWhatWhere(t *testing.T) {
	viewing := []Action{See}
	operating := []Action{See, SeeValues, Operate, Deploy}
	all := []Action{See, SeeValues, Operate, Deploy, Administer, "unknown"}
	everywhere := []string{"", "shop", "Shop", "shop-eu", "shopping"}

	for _, c := range []struct {
		grant   cluster.Grant
		actions []Action
		stacks  []string
	}{
		{"", nil, nil},
		{"viewer", viewing, everywhere},
		{"viewer:shop", viewing, []string{"shop"}},
		{"operator", operating, everywhere},
		{"operator:shop-*", operating, []string{"shop-eu"}},
		{"admin", all, everywhere},
	} {
		for _, action := range all {
			for _, stack := range everywhere {
				err := Person{Grants: []cluster.Grant{c.grant}}.Check(action, stack)
				want := slices.Contains(c.actions, action) && slices.Contains(c.stacks, stack)
				if want != (err == nil) {
					t.Errorf("%s: %s %q: got %v", c.grant, action, stack, err)
				}
			}
		}
	}
}

// A type or field that the API renames would be closed to operators without notice.
func TestAllowedFieldsExist(t *testing.T) {
	exists := map[string]bool{}
	var visit func(reflect.Type)
	visit = func(typ reflect.Type) {
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map:
			visit(typ.Elem())
		case reflect.Struct:
			for field := range typ.Fields() {
				exists[typ.String()+"."+field.Name] = true
				visit(field.Type)
			}
		}
	}
	specs := []any{swarm.ServiceSpec{}, swarm.NetworkSpec{}, swarm.SecretSpec{}, swarm.ConfigSpec{}, shoalapi.Build{}}
	for _, spec := range specs {
		visit(reflect.TypeOf(spec))
	}

	for typ, fields := range allowedFields {
		for field := range strings.FieldsSeq(fields) {
			if !exists[typ+"."+field] {
				t.Errorf("no spec has %s.%s", typ, field)
			}
		}
	}
}

func TestUnknownFieldsAreClosed(t *testing.T) {
	type future struct{ Option *struct{} }
	if checkFields([]future{{}}) != nil || checkFields([]future{{Option: &struct{}{}}}) == nil {
		t.Error("an unknown field must be refused exactly if it is set")
	}
}

func FuzzPersonSurvivesTheHeader(f *testing.F) {
	f.Add("zoë&grant=admin\r\n", "Operator:shop-*, viewer:*")
	f.Fuzz(func(t *testing.T, name, text string) {
		grants, err := cluster.ParseGrants(text)
		if err != nil {
			return
		}
		if again, _ := cluster.ParseGrants(cluster.FormatGrants(grants)); !slices.Equal(again, grants) {
			t.Errorf("%q reads back as %q", grants, again)
		}

		sent := Person{Name: name, Grants: grants}
		r := httptest.NewRequestWithContext(WithPerson(t.Context(), sent), "POST", "/", nil)
		SetHeader(r)
		got, _ := PersonFrom(AdoptHeader(r.WithContext(t.Context()), nil).Context())
		if got.Name != name || got.Scope() != sent.Scope() {
			t.Errorf("sent %q, got %q", sent, got)
		}
	})
}
