package stack_test

import "testing"

func TestPrunedServiceDoesNotReturnToUpgradedData(t *testing.T) {
	for name, c := range map[string]struct {
		version int
		want    string
	}{
		"the same image": {1, "s_db.1=1 s_web.1=1"},
		"a new image":    {2, "s_pg.1=2 s_web.1=1"},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.submit(part("db", 1, mounting("data")), part("web", 1))
				r.submit(part("pg", c.version, mounting("data")), part("web", 2, migrating, dependingOn("pg")))
				r.end("s_web.pre-start.1", 1)
				r.want(c.want)
			})
		})
	}
}

// The second revision finds the renamed database in place, and has not created it.
func TestRenameOfASupersededRevisionIsUndone(t *testing.T) {
	for name, options := range map[string][]specOption{
		"the database stays the same": {mounting("data")},
		"the database changes too":    {mounting("data"), withVariable("TUNED=1")},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.submit(part("db", 1, mounting("data")), part("web", 1))
				r.submit(part("pg", 1, mounting("data")), part("web", 2, migrating, dependingOn("pg")))
				r.submit(part("pg", 1, options...), part("web", 2, migrating, dependingOn("pg")))
				r.end("s_web.pre-start.1", 1)
				r.want("s_db.1=1 s_web.1=1")
			})
		})
	}
}
