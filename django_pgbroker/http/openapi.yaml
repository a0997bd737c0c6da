openapi: 3.1.0
info:
  title: django_pgbroker HTTP API
  version: "1"
  description: >-
    Enqueue jobs and follow them. The hook in PGBROKER["HTTP"] decides which credentials are accepted, and the API reaches
    only the job types in that setting. Later releases may add keys, states and error codes, but won't remove them.
servers:
  - url: /pgbroker
    description: The path at which the project includes django_pgbroker.urls.
security:
  - bearer: []
  - session: []
paths:
  /enqueue/{job_type}:
    post:
      operationId: enqueue
      summary: Enqueue a job.
      parameters:
        - {name: job_type, in: path, required: true, schema: {type: string}}
        - name: Idempotency-Key
          in: header
          description: >-
            For IDEMPOTENCY_SECONDS, a request with the same key, caller, tenant and job type returns the same job. If
            its arguments differ, it is a conflict.
          schema: {type: string, minLength: 1, maxLength: 200}
      requestBody:
        required: true
        description: Up to DATA_UPLOAD_MAX_MEMORY_SIZE bytes. PAYLOAD_LIMIT_BYTES also applies to the arguments.
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                arguments:
                  type: object
                  description: The handler's arguments by name. Send decimals, UUIDs and times as strings.
                delay: {type: number, minimum: 0, description: The seconds to wait before the job can start.}
                correlation_id: {type: string, minLength: 1, maxLength: 200}
      responses:
        "200": {$ref: "#/components/responses/Enqueued"}
        "201": {$ref: "#/components/responses/Enqueued"}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "411": {$ref: "#/components/responses/Error"}
        "413": {$ref: "#/components/responses/Error"}
        "415": {$ref: "#/components/responses/Error"}
        "422": {$ref: "#/components/responses/Error"}
        "429": {$ref: "#/components/responses/TryLater"}
        "503": {$ref: "#/components/responses/TryLater"}
        5XX: {$ref: "#/components/responses/Error"}
  /jobs/{job_id}:
    get:
      operationId: status
      summary: Return a job's state and progress.
      parameters: [$ref: "#/components/parameters/JobId"]
      responses:
        "200":
          description: The job's status.
          content:
            application/json:
              schema:
                type: object
                required: [id, type, state, is_finished, progress]
                properties:
                  id: {$ref: "#/components/schemas/Id"}
                  type: {type: string}
                  state:
                    type: string
                    enum: [pending, running, scheduled, blocked, parked, completed, cancelled, expired, dead]
                  is_finished: {type: boolean}
                  progress: {$ref: "#/components/schemas/Progress"}
        "403": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/TryLater"}
        5XX: {$ref: "#/components/responses/Error"}
  /jobs/{job_id}/result:
    get:
      operationId: result
      summary: Return the result of a completed job.
      parameters: [$ref: "#/components/parameters/JobId"]
      responses:
        "200":
          description: The handler's return value.
          content:
            application/json:
              schema:
                type: object
                required: [id, result]
                properties:
                  id: {$ref: "#/components/schemas/Id"}
                  result: {}
        "403": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "410": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/TryLater"}
        5XX: {$ref: "#/components/responses/Error"}
  /jobs/{job_id}/cancel:
    post:
      operationId: cancel
      summary: Cancel a waiting job, or ask a running job to stop.
      parameters: [$ref: "#/components/parameters/JobId"]
      requestBody: {$ref: "#/components/requestBodies/Action"}
      responses:
        "200": {$ref: "#/components/responses/Changed"}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "411": {$ref: "#/components/responses/Error"}
        "413": {$ref: "#/components/responses/Error"}
        "415": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/TryLater"}
        5XX: {$ref: "#/components/responses/Error"}
  /jobs/{job_id}/retry:
    post:
      operationId: retry
      summary: Retry a scheduled, dead, cancelled or expired job now.
      parameters: [$ref: "#/components/parameters/JobId"]
      requestBody: {$ref: "#/components/requestBodies/Action"}
      responses:
        "200": {$ref: "#/components/responses/Changed"}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "411": {$ref: "#/components/responses/Error"}
        "413": {$ref: "#/components/responses/Error"}
        "415": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/TryLater"}
        5XX: {$ref: "#/components/responses/Error"}
  /progress/{token}:
    get:
      operationId: progress
      summary: Return the progress of a job or run group. The job_progress template tag issues the token.
      security: []
      parameters:
        - {name: token, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          description: The state is unknown if the job was rolled back or deleted.
          content:
            application/json:
              schema:
                type: object
                required: [state, is_finished, progress]
                properties:
                  state: {type: string, enum: [waiting, running, completed, failed, cancelled, expired, unknown]}
                  is_finished: {type: boolean}
                  progress: {$ref: "#/components/schemas/Progress"}
        "404": {$ref: "#/components/responses/Error"}
        "410": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/TryLater"}
        5XX: {$ref: "#/components/responses/Error"}
components:
  securitySchemes:
    bearer: {type: http, scheme: bearer}
    session: {type: apiKey, in: cookie, name: sessionid, description: A POST request also needs the X-CSRFToken header.}
  parameters:
    JobId: {name: job_id, in: path, required: true, schema: {$ref: "#/components/schemas/Id"}}
  requestBodies:
    Action:
      content:
        application/json:
          schema:
            type: object
            additionalProperties: false
            properties:
              reason: {type: string, minLength: 1, maxLength: 200, description: The reason for the audit log.}
  responses:
    Enqueued:
      description: The job. The status is 201 if it is new, and 200 if it is a duplicate.
      headers:
        Location: {required: true, description: The URL of the job's status., schema: {type: string}}
      content:
        application/json:
          schema:
            type: object
            required: [id, is_duplicate]
            properties:
              id: {$ref: "#/components/schemas/Id"}
              is_duplicate: {type: boolean}
    Changed:
      description: The action was recorded in the audit log. A running job's outcome is requested.
      content:
        application/json:
          schema:
            type: object
            required: [id, outcome]
            properties:
              id: {$ref: "#/components/schemas/Id"}
              outcome: {type: string, enum: [cancelled, requested, retried]}
    Error:
      description: The request failed.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
    TryLater:
      description: The request can succeed later. Repeat an enqueue with the same Idempotency-Key.
      headers:
        Retry-After: {required: true, description: The seconds to wait., schema: {type: integer}}
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
  schemas:
    Id:
      type: string
      pattern: "^[0-9]+$"
      description: A string, because an ID can be too large for a JavaScript number.
    Progress:
      type: [object, "null"]
      required: [done, total, stage, percent]
      properties:
        done: {type: number}
        total: {type: [number, "null"]}
        stage: {type: [string, "null"]}
        percent: {type: [number, "null"]}
    Error:
      type: object
      required: [error]
      properties:
        error:
          type: object
          required: [code, message]
          properties:
            code: {$ref: "#/components/schemas/ErrorCode"}
            message: {type: string, description: The wording can change. Match on the code instead.}
    ErrorCode:
      type: string
      description: The description of each code starts with its HTTP status.
      oneOf:
        - {const: invalid_json, description: 400 The body is not a JSON object.}
        - {const: invalid_option, description: 400 A key of the body or the Idempotency-Key is unknown or invalid.}
        - {const: not_permitted, description: "403 The hook denied the request, or the job type is not listed."}
        - {const: csrf_failed, description: 403 The CSRF token is missing or wrong.}
        - {const: job_not_found, description: "404 The job doesn't exist, or the caller can't reach it."}
        - {const: invalid_token, description: 404 The progress token is invalid.}
        - {const: method_not_allowed, description: 405 The URL doesn't accept this method.}
        - {const: idempotency_key_reused, description: 409 The key was used with other arguments.}
        - {const: duplicate_job, description: 409 Another job holds the unique key.}
        - {const: job_not_finished, description: 409 The job has no result yet.}
        - {const: job_failed, description: "409 The job is dead, cancelled or expired."}
        - {const: job_finished, description: 409 The job has already finished.}
        - {const: action_refused, description: 409 The action is not possible in the job's state.}
        - {const: result_not_stored, description: 410 The result was not stored or has been deleted.}
        - {const: token_expired, description: 410 The progress token has expired.}
        - {const: length_required, description: 411 The body is chunked and the server uses WSGI.}
        - {const: payload_too_large, description: 413 The body or the arguments are too large.}
        - {const: unsupported_media_type, description: 415 The content type is not application/json.}
        - {const: invalid_arguments, description: 422 The arguments don't match the handler.}
        - {const: invalid_payload, description: 422 An argument can't be stored.}
        - {const: queue_full, description: 429 The queue has reached its max_pending.}
        - {const: quota_exceeded, description: 429 The tenant has reached a quota.}
        - {const: internal_error, description: 500 The hook or the server's configuration is broken.}
        - {const: not_supported, description: 501 Inline mode or the database role doesn't allow the action.}
        - {const: database_unavailable, description: 503 The database is unavailable or busy.}
