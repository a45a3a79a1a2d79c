package audit

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// silentKinds lists the records that are written along with others, or whose writers call [Write] themselves.
var silentKinds = []cluster.Kind{
	cluster.KindClaim, cluster.KindCredentials, cluster.KindSecretData, cluster.KindCertificate, cluster.KindTask,
	cluster.KindAlert, cluster.KindNotice, cluster.KindSession, cluster.KindAudit, cluster.KindStack, cluster.KindLocks,
}

// describe returns the entry for a write. Its Action is empty if the write gets none.
func describe(e store.Event) (a cluster.Audit) {
	record := cmp.Or(e.New, e.Old)
	if record == nil || slices.Contains(silentKinds, e.Kind) {
		return a
	}
	if img, ok := e.New.(*cluster.Image); ok && img.Pushed {
		return describePush(e, img)
	}

	a.Object = e.Kind
	a.Name, a.Stack = cluster.SubjectOf(record)
	if e.Kind == cluster.KindImage && e.Old != nil && e.New != nil {
		a.Name, a.Stack = findImageSubject(e.Old.(*cluster.Image), e.New.(*cluster.Image))
	}

	switch {
	case e.Kind == cluster.KindVariables:
		a.Action, a.Detail = describeVariables(e)
	case e.Kind == cluster.KindMaintenance:
		a.Action = describeMaintenance(e)
	case e.New == nil:
		a.Action = "remove"
	case e.Old == nil:
		a.Action, a.Detail = describeCreation(e.New)
	default:
		a.Action, a.Detail = describeUpdate(e.Old, e.New)
	}

	if c, ok := record.(*cluster.Config); ok && c.Spec.Labels[cluster.LabelRevision] != "" && e.Old == nil {
		a.Action = "deploy"
		a.Object = "stack"
		a.Name = a.Stack
		a.Detail = "revision " + c.Spec.Labels[cluster.LabelRevision]
	}

	if p, ok := record.(*cluster.Preview); ok { // the entry outlasts the preview
		a.Stack = p.Parent
	}
	if e.Kind == cluster.KindFollow {
		a.Object = "stack"
		a.Action, a.Detail = describeFollow(e)
	}

	return a
}

// describeMaintenance returns the action of a write to a stack's maintenance.
func describeMaintenance(e store.Event) string {
	isOn := func(o cluster.Object) bool { return o != nil && o.(*cluster.Maintenance).IsOn }
	switch {
	case isOn(e.Old) == isOn(e.New):
		return "update"
	case isOn(e.New):
		return "start"
	}
	return "end"
}

func describeCreation(o cluster.Object) (action, detail string) {
	if v, ok := o.(interface{ VersionNumber() uint64 }); ok && v.VersionNumber() > 1 {
		return "rotate", fmt.Sprint("version ", v.VersionNumber())
	}

	switch o := o.(type) {
	case *cluster.Service:
		detail = "image " + imageWithoutDigest(o)
	case *cluster.Policy:
		detail = strings.Join(listPolicyChanges(&cluster.Policy{}, o), ", ")
	case *cluster.Preview:
		if o.HasData() {
			detail = "with data"
		}
	case *cluster.Account:
		detail = "roles " + cluster.FormatGrants(o.Grants)
		if o.CI != nil {
			detail += ", for " + o.CI.String()
		}
		if o.IsToken() {
			detail += ", until " + o.ExpiresAt.UTC().Format(time.DateOnly)
		}
	}
	return "create", detail
}

// asShown returns a record with the defaults that clients see and send back, which are no change.
func asShown(o cluster.Object) cluster.Object {
	s, ok := o.(*cluster.Service)
	if !ok {
		return o
	}

	shown := *s
	shown.Spec.TaskTemplate = cluster.WithShownDefaults(s.Spec.TaskTemplate)
	return &shown
}

func describeUpdate(old, o cluster.Object) (action, detail string) {
	fields := changedFields("", reflect.ValueOf(asShown(old)), reflect.ValueOf(asShown(o)))
	if slices.Contains(fields, "Versioned") {
		return "", "" // the new version has the entry
	}

	rename := func(field, text string) {
		if i := slices.Index(fields, field); i >= 0 {
			fields[i] = text
		}
	}
	explain := func(field string, from, to any) {
		if from != to {
			name := strings.Replace(strings.ToLower(field), "grants", "roles", 1)
			rename(field, fmt.Sprintf("%s %v -> %v", name, from, to))
		}
	}

	action = "update"
	switch o := o.(type) {
	case *cluster.Service:
		old := old.(*cluster.Service)
		action = serviceAction(old, o, fields)
		fields = slices.DeleteFunc(fields, func(f string) bool { return f == "ForceUpdate" })
		from, to := describeImages(old, o)
		explain("Image", from, to)
		explain("Replicas", replicasOf(old), replicasOf(o))
	case *cluster.Node:
		explain("Availability", old.(*cluster.Node).Spec.Availability, o.Spec.Availability)
		explain("Role", old.(*cluster.Node).Spec.Role, o.Spec.Role)
	case *cluster.Account:
		if len(fields) == 0 && o.IsUser() {
			return "", "" // written only to conflict with a sign-in
		}

		if o.Invitation == "" {
			rename("Invitation", "invitation ended")
		}
		rename("SecondFactor", "second factor removed") // a user's own changes are in the entry of the sign-in
		explain("Grants", cluster.FormatGrants(old.(*cluster.Account).Grants), cluster.FormatGrants(o.Grants))
		if !o.CI.Equal(old.(*cluster.Account).CI) {
			fields = append(fields, "for "+o.CI.String())
		}
	case *cluster.Authority:
		if slices.Equal(fields, []string{"OneTimeTokens"}) {
			return "", "" // the token, or the rotation of the swarm's tokens, has the entry
		}
	case *cluster.Policy:
		fields = listPolicyChanges(old.(*cluster.Policy), o)
	case *cluster.Preview:
		if o.State == cluster.PreviewEnding {
			return "remove", ""
		}
		return describeCreation(o)
	case *cluster.OwnCertificate:
		fields = []string{"valid until " + o.NotAfter.UTC().Format(time.DateOnly)}
	case *cluster.Console:
		if o.RequiresSecondFactor {
			rename("RequiresSecondFactor", "second factor required")
		} else {
			rename("RequiresSecondFactor", "second factor optional")
		}
		explain("Enabled", !o.Enabled, o.Enabled)
	case *cluster.Edge:
		explain("Enabled", !o.Enabled, o.Enabled)
	}

	if action == "update" && len(fields) == 0 {
		return action, sameSettings
	}
	return action, strings.Join(fields, ", ")
}

func serviceAction(old, s *cluster.Service, fields []string) string {
	rollingBack := s.UpdateStatus != nil && s.UpdateStatus.State == swarm.UpdateStateRollbackStarted
	switch changed := strings.Join(fields, " "); {
	case rollingBack && !reflect.DeepEqual(old.UpdateStatus, s.UpdateStatus):
		return "roll back"
	case changed == "" && old.AwaitsPromotion() && s.Canary != nil && !s.AwaitsPromotion():
		return "promote"
	case changed == "Replicas", changed == "Scale":
		return "scale"
	case changed == "ForceUpdate":
		return "restart"
	case changed == "" && !reflect.DeepEqual(old.JobStatus, s.JobStatus):
		return "run"
	}
	return "update"
}

// describeImages returns the tags of an update's images. If these are equal, the start of the digests tells them apart.
func describeImages(old, s *cluster.Service) (from, to string) {
	from, to = imageWithoutDigest(old), imageWithoutDigest(s)
	_, oldDigest := cluster.SplitDigest(cluster.ImageOf(&old.Spec))
	_, digest := cluster.SplitDigest(cluster.ImageOf(&s.Spec))
	if from != to || oldDigest == "" || digest == "" {
		return from, to
	}
	return from + "@" + cluster.ShortDigest(oldDigest), cluster.ShortDigest(digest)
}

// imageWithoutDigest returns the service's image without its digest.
func imageWithoutDigest(s *cluster.Service) string {
	image, _, _ := strings.Cut(cluster.ImageOf(&s.Spec), "@")
	return image
}

func replicasOf(s *cluster.Service) uint64 {
	if r := s.Spec.Mode.Replicated; r != nil && r.Replicas != nil {
		return *r.Replicas
	}
	return 0
}

// changedFields returns the names of the fields that differ between a and b, which are values of the field name.
func changedFields(name string, a, b reflect.Value) (fields []string) {
	a, b = valueOrZero(a), valueOrZero(b)
	switch name {
	case "Meta", "StateVersion", "PreviousSpec", "UpdateStatus", "JobStatus", "Tag", "Canary", "StoppedOn",
		"StoppedDuring", "WasOnlyOperated", "InvitedUntil", "Sleep", "CreatedBy", "CreatorAccount":
		return nil
	case "", "Service", "Node", "Swarm", "ClusterInfo", "Secret", "Config", "Spec", "Annotations", "TaskTemplate",
		"ContainerSpec", "Mode", "Replicated":
		if a.Kind() != reflect.Struct {
			break
		}

		for i := range a.NumField() {
			if field := a.Type().Field(i); field.IsExported() {
				fields = append(fields, changedFields(field.Name, a.Field(i), b.Field(i))...)
			}
		}
		return fields
	}

	if isEmpty(a) && isEmpty(b) || reflect.DeepEqual(a.Interface(), b.Interface()) {
		return nil
	}
	return []string{name}
}

func valueOrZero(v reflect.Value) reflect.Value {
	if v.Kind() == reflect.Pointer && v.IsNil() {
		return reflect.Zero(v.Type().Elem())
	}
	return reflect.Indirect(v)
}

func isEmpty(v reflect.Value) bool {
	return v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0
}
