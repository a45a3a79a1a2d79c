package cluster

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/cron"
)

// KindBackupPlace is a restic repository that takes backups.
const KindBackupPlace Kind = "backup-place"

// The labels of a mount's volume that hold its [BackupSettings].
const (
	LabelBackup   = "shoal.backup"
	LabelKeep     = "shoal.keep"
	LabelBefore   = "shoal.before"
	LabelBeforeIn = "shoal.before-in"
	LabelLive     = "shoal.live"
)

// DefaultBackupSchedule is every night, in UTC.
const DefaultBackupSchedule = "0 2 * * *"

const (
	noBackupPlace   = "none"
	maxSettingBytes = 4096
)

// BackupPlaceSpec holds what any user may see of a [BackupPlace].
type BackupPlaceSpec struct {
	Name    string
	Address string
	// KeySecret names the secret with the S3, SSH or REST key.
	KeySecret string `json:",omitempty"`
	// HostKey is the known_hosts line of an SFTP server, as first seen.
	HostKey string `json:",omitempty"`
	// AppendOnly means that the server refuses to delete, so the swarm does not prune. In a request, it makes any
	// other server an error.
	AppendOnly bool `json:",omitempty"`
	// Retired means that a key rotation has replaced the repository, which the swarm now only reads. A request cannot
	// change it.
	Retired bool `json:",omitempty"`
}

// UsesREST reports whether the repository is on a server with restic's REST protocol.
func (s BackupPlaceSpec) UsesREST() bool { return strings.HasPrefix(s.Address, "rest:") }

// BackupPlace is the record of a repository. Its key is its name.
type BackupPlace struct {
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Spec BackupPlaceSpec
	// Password opens all backups. It is not a secret of the swarm, where one rotation would lose it.
	Password string
	// CreationError says why a key rotation could not create the repository, which the next update then creates.
	CreationError string `json:",omitempty"`

	// Of the following fields, Saves is the state part.
	Cover BackupCover `json:"Cover,omitzero"`
	// Generation is the Unix time at which this swarm took the place from an earlier one with its ID, or 0.
	Generation int64      `json:",omitempty"`
	Saves      SwarmSaves `json:"Saves,omitzero"`
	// Protections lists those that the repository's server has confirmed at some time. It belongs to the state part.
	Protections []BackupProtection `json:",omitempty"`
}

// ProtectionKind is a way in which a server keeps backups from being destroyed.
type ProtectionKind string

// The values of [ProtectionKind].
const (
	ProtectionAppendOnly ProtectionKind = "append-only" // a REST server refuses to delete and to overwrite
	ProtectionVersioning ProtectionKind = "versioning"  // a bucket keeps deleted objects as old versions
	ProtectionObjectLock ProtectionKind = "object lock" // a bucket retains each new version for some time
	// ProtectionLifecycle means that no lifecycle rule of a bucket expires or archives files that are in use.
	ProtectionLifecycle ProtectionKind = "safe lifecycle rules"
)

// BackupProtection is a protection that a repository has, or has had.
type BackupProtection struct {
	Kind ProtectionKind
	// Lapse is the reason why the protection has ended. It is empty while the repository is protected.
	Lapse string `json:",omitempty"`
}

// BackupCover holds what a place takes without being asked.
type BackupCover struct {
	// Records stands for the swarm's records, and the images that only the swarm has.
	Records bool `json:",omitempty"`
	// All stands for every volume that has no other choice.
	All bool `json:",omitempty"`
	// Keep applies to the records, and is the default of those volumes.
	Keep Retention `json:"Keep,omitzero"`
}

// SwarmSaves is the leader's account of the backups of records and images in one place. Its times are swarm time.
type SwarmSaves struct {
	Records SwarmSave     `json:"Records,omitzero"`
	Images  SwarmSave     `json:"Images,omitzero"`
	Pruned  BackupOutcome `json:"Pruned,omitzero"`
}

// SwarmSave describes the latest backup of the records or the images, which has been read back.
type SwarmSave struct {
	BackupOutcome
	ID string `json:",omitempty"`
	// Digest stands for what was saved, so that a new leader can tell whether that has changed.
	Digest string `json:",omitempty"`
}

func (*BackupPlace) Kind() Kind                 { return KindBackupPlace }
func (p *BackupPlace) Key() string              { return p.Spec.Name }
func (p *BackupPlace) GetMeta() *swarm.Meta     { return &p.Meta }
func (p *BackupPlace) GetStateVersion() *uint64 { return &p.StateVersion }
func (p *BackupPlace) Clone() Object            { return deepCopy(p) }

// MergeState implements [Object].
func (p *BackupPlace) MergeState(from Object) {
	p.Saves = from.(*BackupPlace).Saves
	p.Protections = from.(*BackupPlace).Protections
}

// BackupPlaceRequest is the body of the API's requests on places.
type BackupPlaceRequest struct {
	BackupPlaceSpec
	Password string `json:",omitempty"`
	// Records, All and Keep change the [BackupCover] if they are set. Keep is spelled like [LabelKeep].
	Records *bool  `json:",omitempty"`
	All     *bool  `json:",omitempty"`
	Keep    string `json:",omitempty"`
	// TakeBack makes this swarm write to the place again, although it has been restored elsewhere.
	TakeBack bool `json:",omitempty"`
	// AcceptUnprotected makes the swarm forget the protections that have ended, which resolves their alert.
	AcceptUnprotected bool `json:",omitempty"`
}

// BackupPlaceResult is the response to a place's creation or update.
type BackupPlaceResult struct {
	// Created means that the address had no repository.
	Created bool
	HostKey string `json:",omitempty"`
	// Generation is the place's new [BackupPlace.Generation], or 0.
	Generation int64       `json:",omitempty"`
	Cover      BackupCover `json:"Cover,omitzero"`
	// OwnDisk means that the place would be lost with the swarm's machines.
	OwnDisk bool `json:",omitempty"`
	// AppendOnly means that the server has refused to delete a probe object.
	AppendOnly bool `json:",omitempty"`
	// Warnings says what the lifecycle rules of an S3 bucket may destroy, or leave billed.
	Warnings []string `json:",omitempty"`
}

// BackupAccess holds all that it takes to open a place. Nodes keep it only in memory.
type BackupAccess struct {
	BackupPlaceSpec
	Password string
	// Key is the text of the place's secret.
	Key string `json:",omitempty"`
	// SwarmID and Generation name the writer, which stops at the mark of a later generation of its swarm.
	SwarmID    string `json:",omitempty"`
	Generation int64  `json:",omitempty"`
	// ReadOnly forbids every write, even that of a lock.
	ReadOnly bool `json:",omitempty"`
}

// ForNodes returns the access with a derived password, which opens the backups of volumes but not those of the
// swarm's records. Existing repositories depend on the formula.
func (a BackupAccess) ForNodes() BackupAccess {
	sum := sha256.Sum256([]byte("shoal volumes\n" + a.Password))
	a.Password = hex.EncodeToString(sum[:])
	return a
}

// Backup describes one backup of a volume in a place.
type Backup struct {
	ID       string
	At       time.Time
	Volume   string
	VolumeID string
	Epoch    uint64
	// Slot is the volume's first user at the time, as SERVICE.SLOT, if it had any.
	Slot string
	Size int64
	// Incomplete means that files may be missing: some could not be read, or the node did not get to the end.
	Incomplete bool
	// Unconfirmed means that no manager confirmed that the node was still the volume's home.
	Unconfirmed bool
	// Needs is the most room that a restore takes, if it fills all holes of sparse files. It is 0 if that is unknown.
	Needs int64 `json:",omitempty"`
	// Unchecked means that the backup was read by its ID alone, so it may be incomplete without saying so.
	Unchecked bool `json:",omitempty"`
	// Mark is the last migration that the data had seen. Backups of versions before 0.5 have none.
	Mark DataMark `json:"Mark,omitzero"`
}

// BackupQuery selects the backups that match either field, or all if both are empty. From a place with very many
// backups, it selects only those that match ID, if any does.
type BackupQuery struct {
	// ID is the beginning of a backup's ID, and Volume the name of a volume.
	ID, Volume string
}

// BackupRef names a backup.
type BackupRef struct {
	Place, ID string
	// Mark is the backup's mark or, without one, its time. If a request leaves it out, the manager reads it from the
	// repository.
	Mark DataMark `json:"Mark,omitzero"`
}

// BackupSettings holds a user's choices for a volume's backups. Without a place there are none.
type BackupSettings struct {
	Place string `json:",omitempty"`
	// Schedule is a cron expression, in UTC unless it begins with CRON_TZ=ZONE.
	Schedule string    `json:",omitempty"`
	Keep     Retention `json:"Keep,omitzero"`
	// Before is a shell command to run first, in a container of the service BeforeIn or of the volume's only one.
	Before   string `json:",omitempty"`
	BeforeIn string `json:",omitempty"`
	// Live reads the volume itself instead of a copy of one moment.
	Live bool `json:",omitempty"`
}

// SavesSnapshot reports whether the backups hold the volume's files as of one moment, and not a dump.
func (s BackupSettings) SavesSnapshot() bool { return s.Place != "" && s.Before == "" && !s.Live }

// SharesSnapshot reports whether two volumes of one task, with these settings, are backed up at the same moment.
func (s BackupSettings) SharesSnapshot(other BackupSettings) bool {
	return s.SavesSnapshot() && other.SavesSnapshot() && s.Schedule == other.Schedule
}

// Retention holds for how many periods the last backup of each is kept. The zero value keeps everything.
type Retention struct {
	Hours  int `json:",omitempty"`
	Days   int `json:",omitempty"`
	Weeks  int `json:",omitempty"`
	Months int `json:",omitempty"`
	Years  int `json:",omitempty"`
}

// ParseRetention parses a value of [LabelKeep].
func ParseRetention(value string) (Retention, error) {
	var s VolumeSettings
	if err := setKeep(&s, value); err != nil {
		return Retention{}, err
	}
	return s.Backup.Keep, nil
}

// BackupRequests counts the backups that users have asked for.
type BackupRequests struct {
	Count uint64
	// LastTest is the number of the latest request that includes a restore test.
	LastTest uint64 `json:",omitempty"`
}

// BackupState is a home's account of a volume's backups to one place. Its times are swarm time.
type BackupState struct {
	Place string
	Epoch uint64
	// Since is when the first attempt began.
	Since time.Time `json:"Since,omitzero"`
	// Answered is [BackupRequests.Count] as of the start of the latest attempt that has ended.
	Answered uint64 `json:",omitempty"`
	// ID is that of the latest backup.
	ID string `json:",omitempty"`
	// Paused means that no backups are made, because no task could run the command that precedes them.
	Paused bool `json:",omitempty"`
	// Needs is set if the latest test has only read the backup: it is the room that the node lacked to restore it.
	Needs int64 `json:",omitempty"`
	// Froze is how long the containers were paused for the latest backup.
	Froze time.Duration `json:",omitempty"`
	// MaxSize is the largest volume, in bytes, that the node had room to hold and copy at the latest backup. It is 0 if
	// that backup needed no copy.
	MaxSize int64 `json:",omitempty"`

	Saved  BackupOutcome `json:"Saved,omitzero"`
	Tested BackupOutcome `json:"Tested,omitzero"`
	Pruned BackupOutcome `json:"Pruned,omitzero"`
}

// BackupOutcome holds when a step last succeeded, and why it has failed since.
type BackupOutcome struct {
	At  time.Time `json:"At,omitzero"`
	Err string    `json:",omitempty"`
}

// BackupState returns the state of the backups to the volume's present place.
func (v *Volume) BackupState() BackupState { return v.BackupStateWith(v.Reports[v.Home]) }

// BackupStateWith returns [Volume.BackupState] for a report of the home that may not be recorded yet.
func (v *Volume) BackupStateWith(r VolumeReport) BackupState {
	s := r.Backup
	if s.Epoch != v.Epoch {
		s = v.FormerBackup
	}
	if s.Place != v.Settings.Backup.Place {
		s = BackupState{Place: v.Settings.Backup.Place, Answered: s.Answered}
	}

	s.Epoch = v.Epoch
	return s
}

// Due returns when the next backup is due. The first is due at once.
func (s BackupSettings) Due(state BackupState) time.Time {
	schedule, err := cron.Parse(s.Schedule, "")
	switch last := state.Saved.At; {
	case last.IsZero():
		return state.Since
	case err != nil: // written by a later version
		return last.AddDate(0, 0, 1)
	default:
		return schedule.Next(last, last)
	}
}

// CheckBackupPlaceName returns an error unless a place can have the name.
func CheckBackupPlaceName(name string) error {
	valid, _ := regexp.MatchString(`^[a-zA-Z][\w.-]{0,63}$`, name)
	if !valid || strings.EqualFold(name, noBackupPlace) {
		return invalidArgument("invalid name %q of a backup repository: use a letter, then up to 63 letters, "+
			"digits and _.-, but not %q", name, noBackupPlace)
	}
	return nil
}

// DeclinesBackups reports whether a volume's labels say that it is to have no backups.
func DeclinesBackups(labels map[string]string) bool {
	return strings.EqualFold(labels[LabelBackup], noBackupPlace)
}

// setBackup parses "PLACE [SCHEDULE]".
func setBackup(s *VolumeSettings, value string) error {
	words := strings.Fields(value)
	if len(words) == 0 || strings.EqualFold(value, noBackupPlace) {
		s.Backup.Place, s.Backup.Schedule = "", ""
		return nil
	}
	if CheckBackupPlaceName(words[0]) != nil {
		return errors.New("must begin with the name of a backup repository, as in 'offsite 0 2 * * *'")
	}

	schedule := cmp.Or(strings.Join(words[1:], " "), DefaultBackupSchedule)
	if _, err := cron.Parse(schedule, ""); err != nil {
		return fmt.Errorf("the repository's name must be followed by a schedule, such as '0 2 * * *' or @hourly: %w",
			err)
	}

	s.Backup.Place, s.Backup.Schedule = words[0], cron.Plain(schedule)
	return nil
}

// setKeep parses a list such as "7d,4w,12m".
func setKeep(s *VolumeSettings, value string) error {
	keep := &s.Backup.Keep
	*keep = Retention{}
	if strings.EqualFold(value, "all") {
		return nil
	}

	units := map[byte]*int{'h': &keep.Hours, 'd': &keep.Days, 'w': &keep.Weeks, 'm': &keep.Months, 'y': &keep.Years}
	for word := range strings.FieldsSeq(strings.ToLower(strings.ReplaceAll(value, ",", " "))) {
		count := units[word[len(word)-1]]
		n, err := strconv.ParseUint(word[:len(word)-1], 10, 16)
		if err != nil || n == 0 || count == nil || *count != 0 {
			return errors.New("must be 'all' or a list such as 7d,4w,12m, with at most one number from 1 to 65535 " +
				"each for hours (h), days (d), weeks (w), months (m) and years (y)")
		}

		*count = int(n)
	}

	return nil
}

func setLive(s *VolumeSettings, value string) (err error) {
	s.Backup.Live, err = strconv.ParseBool(cmp.Or(value, "false"))
	if err != nil {
		return errors.New("must be true or false")
	}
	return nil
}

func setText(into *string, value string) error {
	if len(value) > maxSettingBytes || strings.ContainsRune(value, 0) {
		return fmt.Errorf("must be a text of at most %d bytes", maxSettingBytes)
	}

	*into = strings.ReplaceAll(value, "\r\n", "\n")
	return nil
}
