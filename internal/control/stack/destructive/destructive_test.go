package destructive

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/lib/strlist"
)

// stackOf builds the stack s from services between semicolons. Each is a name, which ends in ? for a leftover and in
// +? for one that is still in the files, and words for [addSetting]. Those whose names begin with t_ or p_ are
// neighbors, and stack p is protected.
func stackOf(services string) Stack {
	stack := Stack{Specs: map[string]swarm.ServiceSpec{}, Secrets: map[string][]byte{"1": {1}, "1b": {1}, "2": {2}}}
	for service := range strings.SplitSeq(services, ";") {
		words := strings.Fields(service)
		if len(words) == 0 {
			continue
		}

		name, isLeftover := strings.CutSuffix(words[0], "?")
		name, isDeclared := strings.CutSuffix(name, "+")
		if isDeclared {
			stack.Declared = append(stack.Declared, name)
		}

		spec := swarm.ServiceSpec{EndpointSpec: &swarm.EndpointSpec{}}
		spec.Name, spec.Labels = name, map[string]string{cluster.LabelStack: name[:1]}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "app"}
		for _, word := range words[1:] {
			addSetting(&spec, word)
		}

		if name[0] != 's' {
			stack.Neighbors = append(stack.Neighbors, Neighbor{Spec: &spec, IsProtected: name[0] == 'p'})
			continue
		}
		stack.Specs[name] = spec
		if isLeftover {
			stack.Leftovers = append(stack.Leftovers, name)
		}
	}
	return stack
}

func addSetting(spec *swarm.ServiceSpec, word string) {
	c, port := spec.TaskTemplate.ContainerSpec, swarm.PortConfig{Protocol: "tcp"}
	_, notPort := fmt.Sscanf(word, "%d:%d", &port.PublishedPort, &port.TargetPort)
	switch key, value, hasValue := strings.Cut(word, "="); {
	case notPort == nil:
		spec.EndpointSpec.Ports = append(spec.EndpointSpec.Ports, port)
	case !hasValue:
		parts := strings.Split(word, ":")
		m := mount.Mount{Type: mount.TypeVolume, Source: parts[0], Target: parts[1], ReadOnly: len(parts) > 2}
		if m.Source == "" {
			m.Source = spec.Name + ".{{.Task.Slot}}.d"
		} else if m.Source[0] == '/' {
			m.Type = mount.TypeBind
		}
		c.Mounts = append(c.Mounts, m)
	case key == "image":
		c.Image = value
	case word == "replicas=0":
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(0))}
	case key == "secret":
		file := &swarm.SecretReferenceFileTarget{Name: "pw"}
		c.Secrets = append(c.Secrets, &swarm.SecretReference{SecretID: value, SecretName: "s_pw", File: file})
	case key == cluster.LabelNetworkOf:
		c.Labels = map[string]string{key: value}
	case key == "PW":
		c.Env = append(c.Env, word)
	default:
		spec.Labels[key] = value
	}
}

// summarize returns the kinds of a change's losses, with ! for a severe one and * for a protected victim.
func summarize(before, after Stack) string {
	var kinds []string
	for _, change := range Compare(before, after) {
		isRefused := func(c check.Caller) bool {
			return Judge(c, []Change{change})[0].Severity == shoalapi.SeverityRefusal
		}
		switch {
		case change.Code == check.HarmsProtected:
			change.Kind += "*"
		case isRefused(check.Caller{}) && !isRefused(check.Caller{IsDockerCommand: true}):
			change.Kind += "!"
		case !isRefused(check.Caller{IsProtected: true}):
			change.Kind += "?"
		}
		kinds = append(kinds, change.Kind)
	}
	return strings.Join(kinds, " ")
}

func TestCompareSpecs(t *testing.T) {
	const (
		site   = " shoal.http=a.test"
		router = " traefik.http.routers.r.tls=true traefik.http.routers.r.rule="
		host   = router + "Host(`a.test`)"
	)
	built := func(name, digit string) string {
		return " image=" + cluster.StackImageName("s", name) + "@sha256:" + strings.Repeat(digit, 64)
	}

	for _, c := range []struct{ name, before, after, want string }{
		{"a renamed volume", "s_db v:/d", "s_db w:/d", "data"},
		{"a mistyped path", "s_db v:/d", "s_db v:/e", "data"},
		{"another spelling of a path", "s_db v:/d", "s_db v:/d/", ""},
		{"another folder", "s_db /a:/d", "s_db /b:/d", "data"},
		{"other settings", "s_db /a:/d:ro", "s_db /b:/d:ro", ""},
		{"a renamed ./ folder", "s_db s_bind-a:/d", "s_db s_bind-b:/d", "new-paths!"},
		{"a volume that gets a name", "s_db :/d", "s_db v:/d", "new-paths!"},
		{"the name that it has", "s_db :/d", "s_db s_db.1.d:/d", ""},
		{"a removed database", "s_db v:/d", "", "data"},
		{"a removed second user", "s_db v:/d; s_job v:/e", "s_db v:/d", ""},
		{"a renamed service", "s_db v:/d", "s_pg v:/d", ""},
		{"the same without --prune", "s_db v:/d", "s_db? v:/d; s_pg v:/d", "!"},
		{"the same for a command", "s_db v:/d", "s_db? v:/d; s_pg v:/d replicas=0", "!"},
		{"a tool for a command", "s_db v:/d", "s_db? v:/d; s_tar v:/d image=tar replicas=0", ""},
		{"the same with a VOLUME", "s_db :/d", "s_pg :/d", "new-paths!"},
		{"the same, built", "s_db :/d" + built("db", "1"), "s_pg :/d" + built("pg", "1"), "new-paths!"},
		{"the same, built anew", "s_db :/d" + built("db", "1"), "s_pg :/d" + built("pg", "2"), "data"},
		{"a rename to a VOLUME without --prune", "s_db v:/d", "s_db? v:/d; s_pg :/d", "new-paths!"},
		{"a test database, deployed alone", "s_db v:/d", "s_db+? v:/d; s_test :/d", ""},
		{"a further database", "s_db v:/d", "s_db? v:/d; s_pg w:/d", ""},
		{"a renamed project", "", "s_db v:/d; t_db v:/d", "data!"},
		{"a volume that was shared before", "s_db v:/d", "s_db v:/d; p_db v:/d", ""},
		{"another writer", "", "s_x v:/d; p_db v:/d", "data*"},
		{"a reader", "", "s_db v:/d:ro; p_db v:/d", ""},
		{"shared uploads", "", "s_web v:/d; p_web v:/d shoal.data.overlap=true", ""},

		{"an emptied value", "s_db PW=x", "s_db PW=", "empty-values!"},
		{"a removed variable", "s_db PW=x", "s_db", ""},
		{"a changed password", "s_db v:/d secret=1", "s_db v:/d secret=2", "secrets"},
		{"an equal version", "s_db v:/d secret=1", "s_db v:/d secret=1b", ""},
		{"a secret without data", "s_web secret=1", "s_web secret=2", ""},

		{"another host", "s_web" + site, "s_web shoal.http=b.test", "routes"},
		{"another syntax", "s_web" + site, "s_web" + host, ""},
		{"another service", "s_web" + site, "s_app" + site, ""},
		{"a disabled route", "s_web" + host, "s_web traefik.enable=false" + host, "routes"},
		{"no HTTPS", "s_web" + site, "s_web shoal.http=http://a.test", "routes"},
		{"a wider route", "s_web" + site + "/api", "s_web" + site, ""},
		{"a path that falls to another", "s_web" + site + "; s_api" + site + "/api", "s_web" + site + "; s_api", "routes"},
		{"a leftover's route", "s_web" + site, "s_web?" + site + "; s_app" + site, "routes"},
		{"a second checkout", "", "s_web" + host + "; p_web" + site, "routes*"},
		{"a path below a neighbor", "", "s_web" + site + "/blog; p_web" + site, ""},
		{"a hidden route that appears", "s_web shoal.edge=false" + site, "s_web" + site, "restrictions"},
	} {
		if got := summarize(stackOf(c.before), stackOf(c.after)); got != c.want {
			t.Errorf("%s: got the losses %q, want %q", c.name, got, c.want)
		}
	}
}

func TestCompareInputs(t *testing.T) {
	type variable = cluster.InputVariable
	with := func(v variable, files ...string) *cluster.Inputs {
		v.Name = "PW"
		in := &cluster.Inputs{Variables: []variable{v}}
		for _, path := range files {
			in.EnvFiles = append(in.EnvFiles, cluster.InputFile{Path: path})
		}
		return in
	}
	envFile := func(names ...string) *cluster.Inputs {
		return &cluster.Inputs{EnvFiles: []cluster.InputFile{{Path: "app.env", IsForServices: true, Names: names}}}
	}
	from := func(path string, remotes ...string) *cluster.Inputs {
		return &cluster.Inputs{Origin: cluster.ProjectOrigin{Remotes: remotes, Path: path}}
	}
	dotEnv := with(variable{Source: cluster.InputFromFile}, ".env")

	for _, c := range []struct {
		name          string
		before, after *cluster.Inputs
		want          string
	}{
		{"a missing .env", dotEnv, with(variable{HasDefault: true}), "empty-values!"},
		{"a missing line", dotEnv, with(variable{}, ".env"), "empty-values!"},
		{"the same with a default", dotEnv, with(variable{HasDefault: true}, ".env"), "inputs"},
		{"a value from the swarm", dotEnv, with(variable{Source: cluster.InputFromSwarm}), ""},
		{"empty on purpose", dotEnv, with(variable{Source: cluster.InputFromShell, IsEmpty: true}), ""},
		{"no longer used", dotEnv, &cluster.Inputs{}, ""},
		{"an older client", dotEnv, nil, ""},
		{"an older stack", nil, with(variable{}), ""},
		{"an override", nil, with(variable{Source: cluster.InputFromShell, OverridesStored: true}), "inputs"},
		{"an older env_file", envFile("PW"), envFile(), "inputs"},
		{"a removed env_file entry", envFile("PW"), &cluster.Inputs{}, ""},
		{"another repository", from("", "h/a/blog"), from("", "h/a/wiki"), "origin"},
		{"another folder", from("blog", "h/a/all"), from("wiki", "h/a/all"), "origin"},
		{"a fork, and an alias", from("", "h/a/blog"), from("", "h/me/blog", "work/a/blog"), ""},
		{"no remote", from("", "h/a/blog"), from(""), ""},
	} {
		before, after := stackOf("s_web PW=x"), stackOf("s_web")
		before.Inputs, after.Inputs = c.before, c.after
		if got := summarize(before, after); got != c.want {
			t.Errorf("%s: got the losses %q, want %q", c.name, got, c.want)
		}
	}
}

// TestLossesAreExactlyWhatIsTakenAway gives services independent settings at random. A change must report a kind if,
// and only if, it drops a setting of that kind.
func TestLossesAreExactlyWhatIsTakenAway(t *testing.T) {
	const always = "; s_# 8#:80 traefik.http.routers.r#.rule=Host(`r#.test`) traefik.http.routers.o#.rule=Host(`o#.test`)"
	kinds := map[string]string{
		"v#:/d":              "data",
		"/srv/#:/e":          "data",
		":/f":                "data",
		"shoal.http=h#.test": "routes",
	}
	settings := rapid.SliceOfDistinct(rapid.SampledFrom(sortedKeys(kinds)), rapid.ID)

	rapid.Check(t, func(t *rapid.T) {
		var before, after string
		var want []string
		for i := range rapid.IntRange(1, 3).Draw(t, "services") {
			had, has := settings.Draw(t, "before"), settings.Draw(t, "after")
			before += strings.ReplaceAll(always+" "+strings.Join(had, " "), "#", fmt.Sprint(i))
			after += strings.ReplaceAll(always+" "+strings.Join(has, " "), "#", fmt.Sprint(i))
			for _, setting := range had {
				if !slices.Contains(has, setting) {
					want = append(want, kinds[setting])
				}
			}
		}

		got := strlist.AddSorted(strings.Fields(summarize(stackOf(before), stackOf(after))))
		if !slices.Equal(got, strlist.AddSorted(want)) {
			t.Fatalf("got the losses %q, want %q", got, strlist.AddSorted(want))
		}
		if got := summarize(stackOf(after), stackOf(after+strings.ReplaceAll(after, "s_", "p_"))); got != "" {
			t.Fatalf("an unchanged stack beside its copy: got the losses %q, want none", got)
		}
	})
}
