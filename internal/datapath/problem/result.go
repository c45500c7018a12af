package problem

// Result says how a transfer has ended. It is the label "result" of the metrics and the log.
type Result string

// The results of a transfer. The reference of the metrics explains them.
const (
	ResultOK          Result = "ok"
	ResultRemoteError Result = "remote_error"
	ResultAborted     Result = "aborted"
	ResultBusy        Result = "busy"
	ResultClientGone  Result = "client_gone"
	ResultClosing     Result = "closing"
	ResultForbidden   Result = "forbidden"
	ResultLocalError  Result = "local_error"
	ResultNoToken     Result = "no_token"
	ResultPanic       Result = "panic"
	ResultRedirect    Result = "redirect"
	ResultRefused     Result = "refused"
	ResultRejected    Result = "rejected"
	ResultTimeout     Result = "timeout"
	ResultUnreachable Result = "unreachable"
)
