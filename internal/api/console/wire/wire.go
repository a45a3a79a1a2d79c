// Package wire defines the messages between the console's page and its server. It holds no logic.
//
// Paths are relative to the page's origin. On the Engine API they are below shoalapi.PathConsole.
//
//	GET  /api/stream?view=V&view=V    a [Frame] a line
//	GET  /api/views/V                 one view, once
//	GET  /api/metrics                 as shoalapi.PathMetrics
//	GET  /api/logs                    as shoalapi.PathLogs
//	GET  /api/disk/NODE               a shoalapi.DiskReport, for admins
//	GET  /api/backups/VOLUME          [VolumeBackups], for admins
//	GET  /api/files/VOLUME            ?version=&path=&filter=&offset=; a [FileListing], for operators
//	GET  /api/files/VOLUME/content    ?version=&path=; a file, or a folder as a tar archive
//	PUT  /api/files/VOLUME/content    ?path=&replaces=; that is empty for a new file, a [FileRow]'s Hash, or "any"
//	POST /api/actions/A/preview       [Input]; returns [Preview]
//	POST /api/actions/A               [Input]; returns [Outcome]
//	GET  /api/shell?task=&cols=&rows= a WebSocket; see [ShellMessage]
//
// `shoal console` adds these, and wants "Authorization: Bearer TOKEN" for everything else below /api/:
//
//	POST /api/session                 {Key}, from the link's "#key="; returns {Token, Context}
//	GET  /api/swarms                  a [SwarmCard] a line
//
// Any status but 200 comes with an [Error]. An empty list or map may be null or absent.
package wire

import (
	"encoding/json"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Error describes a failed request or view.
type Error struct {
	Status  int
	Message string `json:"message"` // spelled as in the Engine API
	// Preview comes with status 409 if what an action would do has changed since its preview. Nothing was applied.
	Preview *Preview `json:",omitempty"`
	// Findings are the causes of a refusal, if it has any. The page shows them in place of the message.
	Findings []shoalapi.PlanFinding `json:",omitempty"`
}

func (e *Error) Error() string { return e.Message }

// Frame is one message of the stream. Frames are between 1 and 10 seconds apart.
type Frame struct {
	Now time.Time // by the manager's clock
	// Views holds a JSON merge patch (RFC 7386) for each view that changed. A stream starts from empty objects.
	Views map[string]json.RawMessage `json:",omitempty"`
	// Errors holds all views that fail at present. Their content is out of date.
	Errors map[string]Error `json:",omitempty"`
}

// Input holds an action's arguments. Each field names the actions that read it.
type Input struct {
	// Target is the name or ID of a service (scale, start, stop, restart, remove, image, rollback, promote, run), a
	// stack (deploy, remove-variables, end-restriction, and the actions that end in "-stack"), a node (drain, activate,
	// label), a secret or config (rotate-secret, remove-secret, rotate-config), a silence (unsilence), a rule
	// (remove-rule), a receiver (test-receiver, remove-receiver), an account (invite, reset, grant, logout,
	// reset-factor, remove-account), a token (remove-token) or a volume (back-up-volume, restore-volume,
	// remove-aside).
	Target string
	// Basis is that of the preview that the user confirmed. The actions on alerts and accounts need none. For
	// promote it is the StartedAt of the [Trial] that the user saw.
	Basis string `json:",omitempty"`

	Replicas *uint64           `json:",omitempty"` // scale
	Image    string            `json:",omitempty"` // image
	Labels   map[string]string `json:",omitempty"` // label: replaces all
	Data     string            `json:",omitempty"` // rotate-secret, rotate-config
	Roles    string            `json:",omitempty"` // invite, grant
	Backup   string            `json:",omitempty"` // restore-volume: the ID of a backup
	Version  string            `json:",omitempty"` // remove-aside: the ID of a [VolumeVersion]
	// SafePolicy is false if the admin declines the safe policy for a new stack (invite, grant, create-from-git).
	SafePolicy *bool `json:",omitempty"`
	// Revision is the one to return to (rollback-stack), or Source.Latest when the editor opened (deploy).
	Revision int    `json:",omitempty"`
	Files    []File `json:",omitempty"` // deploy: the Compose files, in merge order
	// Attachments are the files that Files refer to. Of them, only Compose files are stored, and the variables of
	// ".env" (deploy).
	Attachments []File `json:",omitempty"`
	Prune       bool   `json:",omitempty"` // deploy: remove the services that Files lack
	IsNew       bool   `json:",omitempty"` // deploy: refuse the name of a stack that exists
	// AcceptCorrections is --accept-corrections (deploy).
	AcceptCorrections bool `json:",omitempty"`
	// Allow has the values of the remedies that the user has accepted (sync-stack, and each action with findings).
	Allow   []string `json:",omitempty"`
	Commit  string   `json:",omitempty"` // sync-stack: the commit that Allow is for
	Protect bool     `json:",omitempty"` // protect-stack

	Restriction string `json:",omitempty"` // end-restriction: the name of a [shoalapi.KeptRestriction]
	Address     string `json:",omitempty"` // unlock, undo-unlock: that of a [LockRow]

	// Page and Addresses are for begin-maintenance. Without Page, that of the last maintenance stays.
	Page      *string `json:",omitempty"`
	Addresses string  `json:",omitempty"`

	// Point chooses the backups of restore-stack, and RestorePoint names the entry of the timeline for
	// rollback-with-data. Keep and Empty are for both; see [shoalapi.StackRestore].
	RestorePoint string               `json:",omitempty"`
	Point        shoalapi.BackupPoint `json:",omitzero"`
	Keep, Empty  []string             `json:",omitempty"`

	// Variables and OnlyStores are for change-variables. Data holds an env file to import, also for create-from-git.
	Variables  cluster.VariableChange `json:",omitzero"`
	OnlyStores bool                   `json:",omitempty"`
	// Git is for create-from-git and change-git-settings. Each token that is set becomes a secret of the stack.
	Git                   cluster.FollowSpec `json:",omitzero"`
	GitToken, ReportToken string             `json:",omitempty"`

	Silence cluster.SilenceSpec   `json:",omitzero"` // silence
	Rule    cluster.AlertRuleSpec `json:",omitzero"` // add-rule, update-rule
	// Receiver is for add-receiver. Data, if set, becomes the secret with its URL or mail password.
	Receiver cluster.ReceiverSpec `json:",omitzero"`
}

// File is a text file.
type File = cluster.File

// Preview describes what an action would do.
type Preview struct {
	Changes  []Change // empty if nothing would change
	Warnings []string
	Basis    string // identifies the changes and the state that they start from
	// Findings are those of the plan. Input.Allow must have the value of each question and refusal that has one.
	Findings []shoalapi.PlanFinding `json:",omitempty"`
	// Stages are those of a [shoalapi.OperationPlan]. Changes describes the same steps.
	Stages [][]cluster.OperationStep `json:",omitempty"`
	// Restore is set for restore-stack and rollback-with-data.
	Restore *RestorePreview `json:",omitempty"`
}

// RestorePreview is the part of a [shoalapi.StackRestorePlan] that concerns the data.
type RestorePreview struct {
	Volumes              []shoalapi.RestoredVolume
	Uncovered, NextSteps []string
}

// Change describes the change to one object.
type Change struct {
	Kind   string // stack, service, network, secret, config, volume or node
	Action string // create, update, rotate, move, restore, start, stop, restart or remove
	Name   string
	Fields []Field
	Effect string   // such as "3 tasks replaced, 1 at a time"
	Notes  []string `json:",omitempty"`
}

// Field is a changed setting. An empty value means unset.
type Field struct{ Path, From, To string }

// Outcome reports an action that was applied.
type Outcome struct {
	Message string
	// Policies has the patterns of the safe policies that the action has created.
	Policies []string `json:",omitempty"`
	// Revocation is set if the action has taken a role from a user who held credentials.
	Revocation shoalapi.Revocation `json:",omitzero"`
}

// ShellProtocol is the shell's WebSocket subprotocol. Under `shoal console` the page offers "token.TOKEN" as a second
// one, since it cannot set headers.
const ShellProtocol = "shoal"

// ShellMessage is a text frame of the shell. Binary frames carry the terminal's bytes, in both directions.
type ShellMessage struct {
	// The page sends these when the terminal is resized.
	Cols int `json:",omitempty"`
	Rows int `json:",omitempty"`
	// The server's last message has one of these.
	ExitCode *int   `json:",omitempty"`
	Error    string `json:",omitempty"`
}

// SwarmCard describes a context. Each is sent at once, and again with its Status or Error.
type SwarmCard struct {
	Name    string
	Host    string
	Current bool    // it is this page's swarm
	URL     string  // opens its console
	Connect string  // the command that creates this context on another machine, if it is remote
	Status  *Status `json:",omitempty"`
	Error   string  `json:",omitempty"`
}
