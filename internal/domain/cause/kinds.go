package cause

// Kind is a set of facts about a failure. Its numbers never leave the process.
type Kind uint32

// The kinds. To add one, see "Add a kind of failure" in docs/design/architecture.md.
const (
	NoUpload       Kind = 1 << iota // The job failed before it reached the archive.
	Dropped                         // An operator had dropped the study.
	OutOfMemory                     // Orthanc crashed while it sent a large file.
	UnknownJob                      // Orthanc never said which images the job sends.
	ForwardOff                      // The images were queued when Forward was turned off.
	TokenExpired                    // The upload outlasted its token.
	TimeLimit                       // A gateway may have cut the upload off.
	EmptyUpload                     // The upload contained no images.
	HeaderTooLarge                  // The archive rejects the size of the request header.
	WrongTLS                        // The archive expects https, or another client certificate.
	InvalidProxy                    // The address of the HTTP proxy is not valid.
	NoFullResponse                  // The connection was made, but brought no complete response.
	PartlyRead                      // The proxy could not read a failed upload to its end, or that upload was broken off.
	BrokenOff                       // A stop has ended an upload. Only the stored losses of 1.11.0 and older have it.
	ListFull                        // The proxy's list had no room for a failure.
	WrongLogin                      // The proxy has rejected the credentials of a job's upload.
	ListDamaged                     // The proxy's stored list could not be read.
	NotClosed                       // The process that kept the proxy's list has ended without storing it.
	LeftOut                         // The server's rules leave the study out.
)

// traits has the kinds that have advice, or that must survive a restart. Of several kinds, the first one
// with advice gives it. The table is read-only.
var traits = []struct {
	kind Kind
	// name stands for the kind in stored data, and must never change. The kinds in releasedMarks have none.
	name string
	// ifFailing is the advice for a study that keeps failing, and ifHeld that for a held one.
	ifFailing, ifHeld string
}{
	{kind: OutOfMemory, ifHeld: "raise Orthanc's memory limit before you resend the study, or Orthanc crashes again"},
	// The plugin makes the jobs smaller by itself, but cannot divide a file.
	{kind: TokenExpired, ifFailing: "if this keeps happening, have the identity provider issue tokens that last longer than the upload of the study's largest file"},
	{kind: TimeLimit, ifFailing: "if this keeps happening, raise the time limit of the gateway, load balancer or firewall in front of the archive, so that the study's largest file can pass; " +
		"if there is no such limit, find out from the archive's log or its operator why the uploads fail"},
	{kind: LeftOut, name: "left_out", ifHeld: "if you have corrected the rules since, unsent resend --state held sends what they now select; otherwise drop the study, because a resend by its ID can override them"},
	{kind: PartlyRead, name: "partly_read"},
	{kind: BrokenOff, name: "broken_off"},
	{kind: ListFull, name: "list_full"},
	{kind: WrongLogin, name: "wrong_login", ifFailing: "correct the Username and Password of the server in Orthanc's configuration, or remove the job's Authorization header"},
	{kind: ListDamaged, name: "list_damaged"},
	{kind: NotClosed, name: "not_closed"},
}

// AdviceIfFailing says what to do about a study that keeps failing, or returns "" if the general advice applies.
func (k Kind) AdviceIfFailing() string {
	for _, t := range traits {
		if k&t.kind != 0 && t.ifFailing != "" {
			return t.ifFailing
		}
	}
	return ""
}

// AdviceIfHeld says what to do about a held study, or returns "" if the advice for its hold applies.
func (k Kind) AdviceIfHeld() string {
	for _, t := range traits {
		if k&t.kind != 0 && t.ifHeld != "" {
			return t.ifHeld
		}
	}
	return ""
}
