// Package keeper does a node's part for the volumes that a swarm keeps track of. The managers decide and write the
// volume's record; the keeper makes the node's disk agree with it, and sends a report of what the node has. Every step
// can be repeated, so a crash or a new record may interrupt it anywhere. It deletes a volume's present data only if
// that was created for a preview that has ended. For all other versions of the data, versions.go has the rules.
//
// # Words
//
//   - The home is the node whose data counts. A holder keeps a copy of it, and the target of a move is the next home.
//     A node can be two of these: a holder may be a target, and a home the target of a restore.
//   - An epoch lasts from one move to the next. Data of an earlier one is old data, and is put aside as NAME@EPOCH.
//   - Orders are the fields of the record that say what the node has to do. An assignment is the work under one set of
//     orders. New orders cancel it, and the next assignment starts from what is on the disk.
//   - The stamp is kept with a volume by the engine. It has the epoch, and says whether containers may start. The
//     engine also notes which directory holds the data, so that a disk which is not mounted counts as vanished.
//   - Notes are what the node remembers of a volume even when it has none of its data.
//   - Holders and targets are pullers: they ask the home for passes, each with the changes since the one before.
//     A round pulls the passes of companions, volumes that share tasks, so that their copies show one moment.
//
// # A move
//
// The managers set each step in the record, and go on when the nodes have reported.
//
//  1. Copying. The target fetches the tasks' images, pulls passes while they run, and reports the step as done.
//  2. Stopping. The tasks stop, and the home lets no new one start.
//  3. Last. The home's stamp admits no container. Once none has the volume mounted, the home serves a last pass. The
//     target marks its copy as final for this move, and reports the step as done.
//  4. The managers make the target the home of a new epoch. It turns its copy into the volume by one rename, and tasks
//     may start. The former home puts its data aside. Having handed it over, it reuses it as its copy, or deletes it
//     after a day in which the volume was not lost.
//
// Until step 4, an error in the report of the home or the target ends the move, and the data stays where it was. A
// recovery is a move whose target marks the copy that it has as final. In a restore, it fills the copy from a backup.
//
// A planned move or a failover ends if the target has files under the volume's name that the swarm has never tracked.
// A user's `volume adopt` is a move to such files: it copies nothing, and the former home keeps its data.
//
// # A copy
//
// At the volume's interval, a holder pulls passes while the containers run. Unless the last found no change, it pulls
// one more while the home freezes them. Only then does it commit the passes, so a copy is always one whole moment.
//
// # A lease
//
// If the record demands a lease, the home asks a manager for one every 5 s. The volume's containers freeze 30 s after
// the last request that was granted. So the managers can refuse leases, wait, and recover without two writers. A short
// lease is renewed every second, and the managers rely on it once the home has reported it.
//
// # A backup
//
// When one is due or asked for, the home runs the --before command, makes a copy of one moment on its own disk, and
// saves that with restic. Once a week it restores the new backup as a test, and only then prunes old ones.
// Without a task for the command, backups pause. Companions on one schedule are copied in one freeze by whichever has
// its turn first, and then each saves its own copy.
//
// # A checkpoint
//
// The record lists the checkpoints that the home should have. It copies the volumes of a new one in one freeze, reports
// the result, and deletes those no longer listed. Unchanged files are hard links to the checkpoint before. The target
// of a planned move fetches the checkpoints too, and after a failover they stay on the former home. A stack's restore
// fills the copy of a move from a checkpoint.
//
// # Clocks
//
// Swarm time dates the reports and drives the schedules. A backup's own date is the machine's. Delays and whatever ends
// in a deletion go by the uptime, which does not jump.
//
// # Files, in reading order
//
//	keeper.go      takes the records, and holds tasks back until their volumes are usable
//	orders.go      what a record tells the node to do
//	assignment.go  the loop for one volume, which starts the work of a home, a target or a holder
//	state.go       what outlasts an assignment: the directory, the notes and the copy
//	versions.go    which versions of a volume may be deleted, and the one function that does it
//	report.go      what the managers are told
//	home.go        the home claims and stamps its data; lease.go renews its lease
//	serve.go       the home answers pullers; freeze.go freezes companions together
//	target.go      the target's steps; restore.go has those of a restore
//	byhand.go      files that a person has put under the volume's name
//	owndisk.go     a move or a restore onto a disk that a user has mounted for the volume
//	holder.go      the holder's schedule
//	pull.go        a puller's requests; round.go makes rounds of them
//	olddata.go     data of earlier epochs; asideindex.go finds it
//	backup.go      the schedule of backups; before.go runs the command, and backupcopy.go makes the copy
//	previews.go    the volumes of previews: their marks, their copies of data, and their deletion
//	checkpoints.go provides and deletes checkpoints; checkpointtake.go takes one, and checkpointcarry.go fetches one
//	localcopy.go   makes their copies, and those of previews; checkpointroom.go limits default checkpoints
//	room.go        full disks, and room that is reserved
//	outdated.go    records that are older than the disk
//	release.go     volumes in which the node no longer has a part
package keeper
