package compose

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestOnlyTheClientsCredentialsAreKeptFromAFile(t *testing.T) {
	token := cluster.NewToken(nil, "").Text()
	for _, tc := range []struct {
		name, value string
		isPassed    bool
	}{
		{"SHOAL_TOKEN", token, false},
		{"SHOAL_TOKEN", `"` + token + `"`, false},
		{"SHOAL_ID_TOKEN", "a.b.c", false},
		{"ACTIONS_ID_TOKEN_REQUEST_TOKEN", "a.b.c", false},
		{"SHOAL_TOKEN", "an application's", true},
		{"SHOAL_HOST", "unix:///none", true},
		{"COPY", token, true},
	} {
		t.Setenv(tc.name, tc.value)
		if _, got := Environment()[tc.name]; got != tc.isPassed {
			t.Errorf("%s=%s is passed on: got %t, want %t", tc.name, tc.value, got, tc.isPassed)
		}
	}
}
