package destructive

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestAChangedPasswordIsALoss(t *testing.T) {
	// stack gives the service one environment variable, and the stack one stored variable.
	stack := func(service, env, stored string) Stack {
		s := stackOf(service)
		s.Specs["s_db"].TaskTemplate.ContainerSpec.Env = []string{env}
		if name, value, ok := strings.Cut(stored, "="); ok {
			s.Stored = []cluster.Variable{{VariableID: cluster.VariableID{Name: name}, Value: value}}
		}
		return s
	}

	const db = "s_db v:/d"
	for _, c := range []struct{ name, service, had, has, wasStored, isStored, want string }{
		{"env set", db, "POSTGRES_PASSWORD=a", "POSTGRES_PASSWORD=b", "X=a", "X=b", "secrets"},
		{"stored earlier", db, "PGPASSWORD=a", "PGPASSWORD=b", "X=b", "X=b", "secrets"},
		{"env rm", db, "DEFAULT_PASS=a", "DEFAULT_PASS=default", "X=a", "", "secrets"},
		{"part of a value", db, "NEO4J_AUTH=u/1234", "NEO4J_AUTH=u/5678", "X=1234", "X=5678", "secrets"},
		{"only the stored name tells", db, "ROOT=a", "ROOT=b", "DB_PASSWORD=a", "DB_PASSWORD=b", "secrets"},
		{"a key to the data", db, "ENCRYPTION_KEY=a", "ENCRYPTION_KEY=b", "X=a", "X=b", "secrets"},
		{"an import", db, "PASSWORD=a", "PASSWORD=a", "", "X=a", ""},
		{"no volume", "s_db", "PASSWORD=a", "PASSWORD=b", "X=a", "X=b", ""},
		{"a reader", db + ":ro", "PASSWORD=a", "PASSWORD=b", "X=a", "X=b", ""},
		{"no password", db, "BYPASS=a", "BYPASS=b", "X=a", "X=b", ""},
		{"a path", db, "PASSWORD_FILE=a", "PASSWORD_FILE=b", "X=a", "X=b", ""},
		{"a client's URL", db, "URL=u:1234@db", "URL=u:5678@db", "PASSWORD=1234", "PASSWORD=5678", ""},
		{"not stored", db, "PASSWORD=a1", "PASSWORD=b1", "X=1", "X=1", "secrets?"},
		{"from .env", db, "MYSQL_ROOT_PASSWORD=a", "MYSQL_ROOT_PASSWORD=b", "", "", "secrets?"},
	} {
		if got := summarize(stack(c.service, c.had, c.wasStored), stack(c.service, c.has, c.isStored)); got != c.want {
			t.Errorf("%s: got the losses %q, want %q", c.name, got, c.want)
		}
	}
}
