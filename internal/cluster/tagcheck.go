package cluster

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/cron"
	"shoal.dev/shoal/internal/lib/timespec"
)

// Service labels that make the leader look for a newer image of the service's tag.
const (
	LabelImageCheck  = "shoal.image.check"  // an interval such as 24h, or a schedule; see package cron
	LabelImageAction = "shoal.image.action" // "update" (default) or "notify"
)

const (
	// labelWrittenImage holds the image as a stack's file names it.
	labelWrittenImage = "com.docker.stack.image"
	// minCheckInterval keeps a swarm from using up a registry's patience.
	minCheckInterval = 10 * time.Second
	// maxRejected is how many digests a service remembers as rolled back.
	maxRejected = 10
)

// TagCheck holds a service's parsed labels for following its image's tag.
type TagCheck struct {
	*cron.Schedule
	// Tag is the service's image without its digest.
	Tag string
	// OnlyNotifies means that a newer image raises an alert, and changes nothing.
	OnlyNotifies bool
}

// TagStatus is what the checks of a service's tag have found. It is written only when that changes.
type TagStatus struct {
	// Newer is a digest that the tag had at the last check and that the service has not taken. NewerThan is the
	// service's image at that time.
	Newer     string `json:",omitempty"`
	NewerThan string `json:",omitempty"`
	// Applied is the image to which a check has updated the service, until a user updates it.
	Applied string `json:",omitempty"`
	// Rejected lists the digests that were rolled back, oldest first. No check takes them.
	Rejected []string `json:",omitempty"`
	// Failure is why all checks have failed since FailingSince.
	Failure      string    `json:",omitempty"`
	FailingSince time.Time `json:"FailingSince,omitzero"`
	// IsPaused is [Stack.PausesImageUpdates] for a service without such a record. A user's update of the service ends
	// the pause.
	IsPaused bool `json:",omitempty"`
	// PausedByRotation means that a key rotation has set IsPaused.
	PausedByRotation bool `json:",omitempty"`
}

// FollowsTag reports whether the service has the label that asks for checks of its tag.
func FollowsTag(spec *swarm.ServiceSpec) bool {
	_, ok := spec.Labels[LabelImageCheck]
	return ok
}

// TagCheckOf parses the labels of spec. It returns nil, nil if the service does not follow its tag.
func TagCheckOf(spec *swarm.ServiceSpec) (*TagCheck, error) {
	action, hasAction := spec.Labels[LabelImageAction]
	switch isJob := IsJob(spec); {
	case !FollowsTag(spec) && hasAction:
		return nil, invalidArgument("label %s: the service has no label %s", LabelImageAction, LabelImageCheck)
	case !FollowsTag(spec):
		return nil, nil
	case isJob && !Scheduled(spec):
		return nil, invalidArgument("label %s: a new image would run job %s again: give it the label %s, "+
			"or remove this one", LabelImageCheck, spec.Name, LabelSchedule)
	}

	check := &TagCheck{}
	switch strings.ToLower(strings.TrimSpace(action)) {
	case "", "update":
	case "notify":
		check.OnlyNotifies = true
	default:
		return nil, invalidArgument("label %s: %q: must be update or notify", LabelImageAction, action)
	}

	check.Tag, _ = SplitDigest(ImageOf(spec))
	if check.Tag == "" {
		return nil, invalidArgument(
			"label %s: image %s has no tag to check for updates: name the image by a tag, or remove the label",
			LabelImageCheck, ImageOf(spec))
	}

	check.OnlyNotifies = check.OnlyNotifies || HasWrittenDigest(spec)

	var err error
	check.Schedule, err = parseCheckTimes(spec.Labels[LabelImageCheck])
	return check, err
}

// HasWrittenDigest reports whether the file of the service's stack pins its tag to a digest.
func HasWrittenDigest(spec *swarm.ServiceSpec) bool {
	writtenTag, digest := SplitDigest(spec.Labels[labelWrittenImage])
	tag, _ := SplitDigest(ImageOf(spec))
	return digest != "" && writtenTag == tag
}

func parseCheckTimes(value string) (*cron.Schedule, error) {
	text := strings.TrimSpace(value)
	if _, err := timespec.Duration(text); err == nil {
		text = "@every " + text
	}

	schedule, err := cron.Parse(text, "")
	if err != nil {
		return nil, invalidArgument("label %s: %q is neither an interval such as 24h "+
			"nor a schedule such as \"0 4 * * *\": %s", LabelImageCheck, value, err)
	}
	if every := schedule.Interval(); every > 0 && every < minCheckInterval {
		return nil, invalidArgument("label %s: %q: must be at least %s", LabelImageCheck, value, minCheckInterval)
	}
	return schedule, nil
}

func validateTagCheck(spec *swarm.ServiceSpec) error {
	_, err := TagCheckOf(spec)
	return err
}

// TagStatus returns a copy of the service's status, which is zero before the first finding.
func (s *Service) TagStatus() TagStatus { return *cmp.Or(s.Tag, &TagStatus{}) }

// NewerDigest returns the digest that the last check has found and the service has not taken, or "".
func (s *Service) NewerDigest() string {
	if status := s.TagStatus(); FollowsTag(&s.Spec) && status.NewerThan == ImageOf(&s.Spec) {
		return status.Newer
	}
	return ""
}

// HasCheckedImage reports whether a check of its tag has made the service's latest update.
func (s *Service) HasCheckedImage() bool {
	return s.Tag != nil && s.Tag.Applied != "" && s.Tag.Applied == ImageOf(&s.Spec)
}

// FailureAction returns what follows when the service's latest update fails. Nobody watches one that a check of its
// tag has begun, so that is always rolled back.
func (s *Service) FailureAction() swarm.FailureAction {
	if s.HasCheckedImage() {
		return swarm.UpdateFailureActionRollback
	}
	return cmp.Or(cmp.Or(s.Spec.UpdateConfig, &swarm.UpdateConfig{}).FailureAction, swarm.UpdateFailureActionPause)
}

// NoteRollback records that the service has returned to its spec from another one. If that had another digest of a tag
// that it followed, no check takes this digest again, unless a later rollback returns to it.
func (s *Service) NoteRollback(from *swarm.ServiceSpec) {
	tag, left := SplitDigest(ImageOf(from))
	newTag, taken := SplitDigest(ImageOf(&s.Spec))
	if !FollowsTag(from) || tag != newTag || left == "" || left == taken {
		return
	}

	status := s.TagStatus()
	rejected := slices.DeleteFunc(slices.Clone(status.Rejected), func(d string) bool { return d == left || d == taken })
	rejected = append(rejected, left)
	status.Rejected = rejected[max(0, len(rejected)-maxRejected):]
	status.Applied = ""
	s.Tag = &status
}

// RejectImage is [Service.NoteRollback] for a spec that has failed in the service's stack, whether the service has had it
// or not.
func (s *Service) RejectImage(failed *swarm.ServiceSpec) {
	_, digest := SplitDigest(ImageOf(failed))
	if status := s.TagStatus(); !slices.Contains(status.Rejected, digest) {
		status.Rejected = slices.Concat(status.Rejected[max(0, len(status.Rejected)+1-maxRejected):], []string{digest})
		s.Tag = &status
	}
}
