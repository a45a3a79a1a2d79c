package cluster

import (
	"fmt"
	"time"

	"shoal.dev/shoal/internal/lib/timespec"
)

// ExplainTag returns what the service's checks have found and when the next is due, or nil if it follows no tag.
func (s *Service) ExplainTag(sw *Swarm, now time.Time) (lines []string) {
	check, err := TagCheckOf(&s.Spec)
	switch {
	case err != nil:
		return []string{err.Error()}
	case check == nil:
		return nil
	case sw.IsDrill():
		return []string{check.Tag + " is not checked in a drill"}
	}

	status := s.TagStatus()
	switch next := check.Next(sw.CreatedAt, now); {
	case status.Failure != "":
		lines = append(lines, fmt.Sprintf("checks of %s have failed for %s: %s",
			check.Tag, timespec.Approximate(now.Sub(status.FailingSince)), status.Failure))
	case next.IsZero():
		lines = append(lines, check.Tag+" is never checked: its schedule has no such day")
	default:
		lines = append(lines, fmt.Sprintf("%s is checked next in %s", check.Tag, timespec.Approximate(next.Sub(now))))
	}

	switch newer := s.NewerDigest(); {
	case newer != "" && check.OnlyNotifies:
		lines = append(lines, ShortDigest(newer)+" is newer")
	case newer != "":
		lines = append(lines, ShortDigest(newer)+" is newer, but an update was unfinished")
	}

	for _, digest := range status.Rejected {
		lines = append(lines, ShortDigest(digest)+" was rolled back, and is not tried again")
	}
	return lines
}
