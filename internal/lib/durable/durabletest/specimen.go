package durabletest

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"testing"
)

// BadRecords returns contents that no reader of a JSON record may accept.
func BadRecords() []string {
	return []string{"", "\x00\x00\x00", `{"Name":"da`, "{}", `["x"]`, `{"Format":99}`}
}

// Copy returns a temporary copy of dir.
func Copy(t testing.TB, dir string) string {
	t.Helper()
	to := t.TempDir()
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

// CheckSpecimen fails the test unless loaded, encoded again, has every value of the JSON file at path. So it notices
// a field that was renamed or dropped, and allows new ones.
func CheckSpecimen(t testing.TB, path string, loaded any) {
	t.Helper()
	stored, readErr := os.ReadFile(path)
	encoded, encodeErr := json.Marshal(loaded)

	var want, got any
	err := errors.Join(readErr, encodeErr, json.Unmarshal(stored, &want), json.Unmarshal(encoded, &got))
	if err != nil {
		t.Fatal(err)
	}

	kept := map[string]any{}
	walkValues("", got, func(at string, v any) { kept[at] = v })
	walkValues("", want, func(at string, v any) {
		if kept[at] != v {
			t.Errorf("%s: %s is %v, want %v", path, at, kept[at], v)
		}
	})
}

// walkValues calls visit for each scalar in a decoded JSON value.
func walkValues(at string, v any, visit func(at string, v any)) {
	switch v := v.(type) {
	case map[string]any:
		for key, field := range v {
			walkValues(at+"."+key, field, visit)
		}
	case []any:
		for i, item := range v {
			walkValues(fmt.Sprintf("%s[%d]", at, i), item, visit)
		}
	default:
		visit(at, v)
	}
}
