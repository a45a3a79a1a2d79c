package stack_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/roles"
)

var dirVariable = cluster.VariableID{File: cluster.DotEnv, Name: "DIR"}

func (r stackRig) asAdmin() context.Context {
	return roles.WithPerson(r.Context(), roles.Admin("root", "socket"))
}

func (r stackRig) asOperator() context.Context {
	return roles.WithPerson(r.Context(), roles.Person{Name: "anna", Grants: []cluster.Grant{"operator:s"}})
}

func (r stackRig) changeAs(ctx context.Context, change cluster.VariableChange) {
	r.Helper()
	if _, err := r.stacks.ChangeVariables(ctx, "s", false, change); err != nil {
		r.Fatal(err)
	}
}

func (r stackRig) storeDir(ctx context.Context, value string) {
	r.Helper()
	r.changeAs(ctx, cluster.VariableChange{Set: map[string]string{"DIR": value}})
}

func (r stackRig) deployAs(ctx context.Context, s shoalapi.Submission) {
	r.Helper()
	if _, err := r.stacks.SubmitStack(ctx, "s", s); err != nil {
		r.Fatal(err)
	}
	r.pass()
}

// readingDir returns the submission of a client that has read the stored variable DIR.
func (r stackRig) readingDir(parts ...shoalapi.SubmittedService) shoalapi.Submission {
	s := stackOf(parts...)
	s.Files = []cluster.File{{Name: "compose.yaml", Text: "first"}}
	s.Variables = &cluster.VariableUse{
		Number: r.Store.Snapshot().Variables("s", false).Number,
		Stored: []cluster.VariableID{dirVariable},
	}
	return s
}

func (r stackRig) wantUnaccepted(want string) {
	r.Helper()
	stored, err := r.stacks.Variables(r.asAdmin(), "s", false, false)
	if err != nil {
		r.Fatal(err)
	}

	var got []string
	for _, v := range stored.Unaccepted {
		got = append(got, fmt.Sprintf("%s by %s", v.Name, v.By)+map[bool]string{true: " (removed)"}[v.IsRemoved])
	}
	if strings.Join(got, ", ") != want {
		r.Errorf("got the unaccepted variables %q, want %q", got, want)
	}
}

func bindingHost(path string) specOption {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: path, Target: "/host"}}
	}
}

func TestUnacceptedVariableChangesNothingAdminOnly(t *testing.T) {
	host, web := func() shoalapi.SubmittedService { return part("host", 1, bindingHost("/srv/meant")) }, part("web", 1)
	onPort80 := func(s *swarm.ServiceSpec) {
		s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{PublishedPort: 80, TargetPort: 80}}}
	}

	for name, tt := range map[string]struct {
		parts     []shoalapi.SubmittedService
		config    string
		isRefused bool
	}{
		"another host folder":         {stackOf(part("host", 1, bindingHost("/etc")), web).Services, "", true},
		"its image":                   {stackOf(part("host", 2, bindingHost("/srv/meant")), web).Services, "", true},
		"its removal":                 {stackOf(web).Services, "", true},
		"a first host folder":         {stackOf(host(), part("web", 1, bindingHost("/etc"))).Services, "", true},
		"a low port":                  {stackOf(host(), part("web", 1, onPort80)).Services, "", true},
		"another stack's volume":      {stackOf(host(), part("web", 1, mounting("blog_db"))).Services, "", true},
		"a config in another's name":  {stackOf(host(), web).Services, "blog_site", true},
		"a config of the stack":       {stackOf(host(), web).Services, "s_site", false},
		"an ordinary service's image": {stackOf(host(), part("web", 2)).Services, "", false},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.deployAs(r.asAdmin(), r.readingDir(host(), part("web", 1)))
				r.storeDir(r.asOperator(), "/etc")

				next := r.readingDir(tt.parts...)
				next.Allow = shoalapi.DestructiveKinds // it accepts nothing
				if tt.config != "" {
					named := swarm.Annotations{Name: tt.config, Labels: inStack("s")}
					next.Configs = []swarm.ConfigSpec{{Annotations: named, Data: []byte("x")}}
				}

				if tt.isRefused {
					unfencedGit := roles.WithPerson(r.Context(), roles.Admin("git:s@1234567", "git"))
					r.wantRefusal(unfencedGit, next, "anna has stored variable DIR")
					r.wantRefusal(r.asAdmin(), next, "shoal env get -p s DIR")
					r.storeDir(r.asAdmin(), "/etc")
				}
				r.deployAs(r.asAdmin(), next)
			})
		})
	}
}

func TestUnreadVariableCountsToo(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.changeAs(r.asOperator(), cluster.VariableChange{Set: map[string]string{"OTHER": "x"}})
		r.wantRefusal(r.asAdmin(), r.readingDir(part("host", 1, bindingHost("/srv"))), "anna has stored variable OTHER")
	})
}

func TestVariablesRememberTheirAuthors(t *testing.T) {
	withStacks(t, func(r stackRig) {
		removal := cluster.VariableChange{Remove: []string{"DIR"}}

		r.storeDir(r.asOperator(), "a")
		r.wantUnaccepted("DIR by anna")
		r.changeAs(r.asOperator(), removal)
		r.wantUnaccepted("") // no admin's value is gone

		r.storeDir(r.asAdmin(), "a")
		r.storeDir(r.asOperator(), "a")
		r.wantUnaccepted("")

		r.storeDir(r.asOperator(), "b")
		r.changeAs(r.asOperator(), removal)
		r.wantUnaccepted("DIR by anna (removed)")
		r.wantRefusal(r.asAdmin(), r.readingDir(part("host", 1, bindingHost("/"))), "anna has removed variable DIR")
		r.changeAs(r.asAdmin(), removal)
		r.wantUnaccepted("")
		r.wantAuditDetail("accepted DIR")

		r.storeDir(r.asAdmin(), "a")
		for _, step := range []struct {
			ctx  context.Context
			want string
		}{{r.asOperator(), "DIR by anna (removed)"}, {r.asAdmin(), ""}} {
			if err := r.stacks.RemoveVariables(step.ctx, "s", false); err != nil {
				r.Fatal(err)
			}
			r.wantUnaccepted(step.want)
		}
	})
}

func (r stackRig) wantAuditDetail(want string) {
	r.Helper()
	var details []string
	for entry := range store.List[*cluster.Audit](r.Store.Snapshot()) {
		details = append(details, entry.Detail)
	}
	if !slices.Contains(details, want) {
		r.Errorf("got the audit entries %q, want one with %q", details, want)
	}
}

func TestAutomaticRollbackRestoresTheAuthor(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.storeDir(r.asOperator(), "/etc")
		r.deployAs(r.asOperator(), r.readingDir(part("web", 1)))

		next := r.readingDir(part("web", 2, migrating))
		next.VariableChange = &cluster.VariableChange{Set: map[string]string{"DIR": "/srv"}}
		r.deployAs(r.asAdmin(), next)
		r.wantUnaccepted("")

		r.end("s_web.pre", 1)
		r.wantUnaccepted("DIR by anna")
	})
}

func TestFilesRememberTheirAuthor(t *testing.T) {
	withStacks(t, func(r stackRig) {
		withFiles := func(text string, basedOn int, parts ...shoalapi.SubmittedService) shoalapi.Submission {
			s := r.readingDir(parts...)
			s.Files[0].Text, s.BasedOn = text, basedOn
			s.Variables.FilesBy = &cluster.InputAuthor{Name: "forged", IsAdmin: true}
			return s
		}
		wantFiles := func(want string) {
			t.Helper()
			all := r.Store.Snapshot().Revisions("s")
			latest, _ := cluster.ParseRevision(&all[len(all)-1].Spec)
			if got := fmt.Sprint(len(all), " ", latest.Files[0].Text, " ", *latest.Variables.FilesBy); got != want {
				t.Errorf("got the revision %q, want %q", got, want)
			}
		}

		r.deployAs(r.asAdmin(), withFiles("first", 0, part("web", 1)))
		r.deployAs(r.asOperator(), withFiles("second", 0, part("web", 1)))
		wantFiles("1 first {root true}")

		r.deployAs(r.asOperator(), withFiles("first", 1, part("web", 2)))
		wantFiles("2 first {root true}")

		withProfile := withFiles("first", 2, part("web", 3))
		withProfile.Variables.Profiles = []string{"tools"}
		r.deployAs(r.asOperator(), withProfile)
		wantFiles("3 first {anna false}")

		r.deployAs(r.asOperator(), withFiles("second", 0, part("web", 3)))
		wantFiles("3 second {anna false}")
		r.wantAuditDetail("files of revision 3")

		// An admin who only changes a variable has not seen the files.
		r.deployAs(r.asAdmin(), withFiles("second", 3, part("web", 4)))
		wantFiles("4 second {anna false}")
		r.wantRefusal(r.asAdmin(), withFiles("second", 4, part("web", 4, bindingHost("/"))), "files of revision 4")

		r.deployAs(r.asAdmin(), withFiles("second", 0, part("web", 4)))
		wantFiles("4 second {root true}")
		r.deployAs(r.asAdmin(), withFiles("second", 4, part("web", 4, bindingHost("/"))))
	})
}

func TestOperatorCannotWriteARevisionThatVouchesForItsFiles(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.deployAs(r.asOperator(), r.readingDir(part("web", 1)))

		forged := cluster.Revision{Variables: &cluster.VariableUse{FilesBy: &cluster.InputAuthor{IsAdmin: true}}}
		config, _, _ := forged.Config("s", 2)
		if _, err := r.control.CreateConfig(r.asOperator(), config); !strings.Contains(fmt.Sprint(err), "only a deploy") {
			t.Errorf("got the error %v, want a refusal", err)
		}
	})
}

// migrateInputsFrom05 removes the authors of the stack's variables and files, which 0.5.0 lacks, and migrates them.
func (r stackRig) migrateInputsFrom05() {
	plantest.Change(r.Swarm, r.Store.Snapshot().Variables("s", false).Key(), func(v *cluster.Variables) {
		v.KnowsAuthors, v.Unaccepted = false, nil
	})
	plantest.Change(r.Swarm, r.Store.Snapshot().Revisions("s")[0].ID, func(c *cluster.Config) {
		revision, _ := cluster.ParseRevision(&c.Spec)
		revision.Variables.FilesBy = nil
		c.Spec, _, _ = revision.Config("s", 1)
	})

	r.beginUpgrade()
	if err := migrate.FinishUpgrade(r.Context(), r.Store); err != nil {
		r.Fatal(err)
	}
}

func TestInputsFromBeforeTheUpgrade(t *testing.T) {
	for name, hasOperator := range map[string]bool{"with an operator": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				r.storeDir(r.asAdmin(), "/srv")
				r.deployAs(r.asAdmin(), r.readingDir(part("host", 1, bindingHost("/srv"), asIn07)))
				r.changeAs(r.asOperator(), cluster.VariableChange{Set: map[string]string{"COMPOSE_PROFILES": "tools"}})
				if hasOperator {
					r.write(store.Create(&cluster.Account{ID: "anna", Grants: []cluster.Grant{"operator:s"}}))
				}

				r.migrateInputsFrom05()
				reread := r.readingDir(part("host", 2, bindingHost("/srv")))
				reread.BasedOn = 1
				if hasOperator {
					r.wantUnaccepted("COMPOSE_PROFILES by anna")
					r.wantRefusal(r.asAdmin(), reread, "an unknown user has deployed the files of revision 1")

					// A deploy that changes nothing goes through, and accepts the files but no variable.
					r.deployAs(r.asAdmin(), r.readingDir(part("host", 1, bindingHost("/srv"))))
					r.wantRefusal(r.asAdmin(), reread, "anna has stored variable COMPOSE_PROFILES")
					r.changeAs(r.asAdmin(), cluster.VariableChange{Set: map[string]string{"COMPOSE_PROFILES": "tools"}})
				}

				r.deployAs(r.asAdmin(), reread)
			})
		})
	}
}
