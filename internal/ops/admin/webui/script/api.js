'use strict';

// This file calls the admin routes.

const readTimeoutMs = 15000;
const actionTimeoutMs = 60000;

// pageURL omits any user name and password, because fetch refuses a URL that contains them.
const pageURL = location.origin + location.pathname;
const authorizationToken = new URLSearchParams(location.search).get('token');

// AccessDenied means that the user has to log in again, or lacks a permission.
class AccessDenied extends Error {}

// RouteError is an error response of a route. Its message is meant for the user.
class RouteError extends Error {}

// GatewayError is an error response that Orthanc or a reverse proxy has sent in place of a route.
class GatewayError extends RouteError {}

const isRouteResponse = (error) => error instanceof RouteError && !(error instanceof GatewayError);

// requestRoute sends a request and returns the result of readResponse, within the timeout.
async function requestRoute(path, {method = 'GET', body, timeoutMs}, readResponse) {
  const headers = {'Orthanc-Oauth-Page': '1'}; // A page from another origin cannot send this.
  if (authorizationToken) headers.token = authorizationToken; // Orthanc's authorization plugin reads this header.
  if (method === 'POST') headers['Content-Type'] = 'application/json';
  const controller = new AbortController();
  const timer = setTimeout(() => controller.abort(), timeoutMs);
  try {
    const response = await fetch(new URL('../' + path, pageURL), {method, headers, body, signal: controller.signal});
    if (!response.ok) throw Object.assign(await errorOf(response), {status: response.status});
    return await readResponse(response);
  } finally {
    clearTimeout(timer);
  }
}

// errorOf converts an error response, which may also come from Orthanc or from a reverse proxy.
async function errorOf(response) {
  if (response.status === 401) return new AccessDenied();
  const {data, timestamp} = await response.json().catch(() => ({}));
  if (!data) return response.status === 403 ? new AccessDenied() : new GatewayError('The request failed with HTTP status ' + response.status + '.');
  const {troubleshooting: advice, mentions} = data.archive || data;
  const message = data.details?.server ? describeTokenError(data, timestamp) : data.summary || data.message;
  return Object.assign(new RouteError([message, advice?.[0]].filter(Boolean).map(asSentence).join(' ')), {mentions});
}

// describeTokenError describes a failed token request in the row of its server. The route's own
// message would repeat the server's name, and gives the end of a backoff in UTC.
function describeTokenError({error, details}, timestamp) {
  if (!details.retry_after_seconds) return error;
  const retryAt = new Date(Date.parse(timestamp) + 1000 * details.retry_after_seconds);
  return error + '; token requests are paused until ' + formatTime(retryAt, 'medium');
}

// describeError returns a sentence about a failed request.
function describeError(error) {
  if (error instanceof AccessDenied) return 'Access was denied. Log in again, or ask for the permission.';
  return error instanceof RouteError ? error.message : 'This instance did not respond. Check that it is running.';
}

const getJSON = (path, timeoutMs = readTimeoutMs) => requestRoute(path, {timeoutMs}, (response) => response.json());

// postAction returns the data of the response. The body is optional.
async function postAction(path, body) {
  const options = {method: 'POST', body: body && JSON.stringify(body), timeoutMs: actionTimeoutMs};
  return (await requestRoute(path, options, (response) => response.json())).data;
}
