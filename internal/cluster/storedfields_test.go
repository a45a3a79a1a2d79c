package cluster

import (
	"cmp"
	"encoding"
	"flag"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
)

// storedFields is a set of lines such as "task.Finding.Kind string": a path in a record's JSON, and its JSON type. Paths
// do not name Shoal's Go types, so those can be renamed. Docker's types occur in many places, and are listed once under
// their own names. They are stored too, so a newer version of Docker's module can add fields.
type storedFields map[string]bool

// listStoredFields returns the fields of every kind of record, and of the revisions that are stored in configs.
func listStoredFields() storedFields {
	fields := storedFields{}
	for _, kind := range Kinds() {
		fields.addValue(string(kind), reflect.TypeOf(New(kind)))
	}
	fields.addValue("revision", reflect.TypeFor[Revision]())
	return fields
}

func (f storedFields) addValue(path string, t reflect.Type) {
	isText := reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextMarshaler]())
	isBytes := t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8

	switch kind := t.Kind(); {
	case isText, isBytes, kind == reflect.String:
		f[path+" string"] = true
	case kind == reflect.Pointer:
		f.addValue(path, t.Elem())
	case kind == reflect.Slice, kind == reflect.Array:
		f.addValue(path+"[]", t.Elem())
	case kind == reflect.Map:
		f.addValue(path+"{}", t.Elem())
	case kind == reflect.Struct && strings.HasPrefix(t.PkgPath(), "github.com/"):
		name := "docker:" + t.String()
		f[path+" "+name] = true
		f.addFields(name, t)
	case kind == reflect.Struct:
		f[path+" object"] = true
		f.addFields(path, t)
	case kind == reflect.Bool, kind == reflect.Interface:
		f[path+" "+kind.String()] = true
	default:
		f[path+" number"] = true
	}
}

func (f storedFields) addFields(path string, t reflect.Type) {
	for field := range t.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch {
		case name == "-":
		case field.Anonymous && name == "" && field.Type.Kind() == reflect.Struct:
			f.addFields(path, field.Type)
		case field.IsExported():
			f.addValue(path+"."+cmp.Or(name, field.Name), field.Type)
		}
	}
}

var updateFields = flag.Bool("update-fields", false, "write the list of stored fields")

// A field that changes its name or type would be lost from every data folder and backup, without an error.
func TestStoredFieldsAreListed(t *testing.T) {
	const file = "testdata/storedfields.txt"
	stored := slices.Sorted(maps.Keys(listStoredFields()))
	if *updateFields {
		if err := os.WriteFile(file, []byte(strings.Join(stored, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	listed := strings.FieldsFunc(string(data), func(r rune) bool { return r == '\n' || r == '\r' })
	if diff := gocmp.Diff(listed, stored); diff != "" {
		t.Errorf("the stored fields have changed (-listed +stored). Follow \"Adding a field to a record\" in "+
			"CONTRIBUTING.md, then run this test with -update-fields:\n%s", diff)
	}
}
