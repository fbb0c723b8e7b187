"""An admin class for the models that belong to the log. It shows them read-only, or writes through decisions.

Subclass `ModelAdmin`, and give it `decide_save`, `decide_delete` or methods with the decorator `action`.
"""

import functools
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from django.contrib import admin, messages
from django.contrib.admin.utils import model_ngettext
from django.core import checks
from django.core.exceptions import ImproperlyConfigured, ValidationError
from django.db import transaction
from django.db.models import Model, QuerySet
from django.forms import ModelForm
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import URLPattern
from django.utils.decorators import method_decorator
from django.views.decorators.csrf import csrf_protect

from .._execution.decision import Decision
from . import _service
from ._settings import database_alias
from ._write_guard import owned_tables, table_of

__all__ = ["ModelAdmin", "action"]

# Only the type stubs make Django's class generic.
if TYPE_CHECKING:
    _ModelAdmin = admin.ModelAdmin[Any]
else:
    _ModelAdmin = admin.ModelAdmin

type Decide = Callable[[Decision, HttpRequest, Any], object]
type Action = Callable[[Any, HttpRequest, QuerySet[Any]], None]

_DECLINED = "The decision has appended nothing, so nothing was changed."


class _Rejected(Exception):
    """A decision has refused a request. This ends Django's view before it reports a success."""

    def __init__(self, error: ValidationError) -> None:
        super().__init__(error)
        self.error = error


class ModelAdmin(_ModelAdmin):
    """Shows a model read-only, unless a subclass overrides `decide_save` or `decide_delete`.

    A decision runs in a snapshot, as one of `waltz.django.submit` does, and may run several times. It refuses a request
    by raising `ValidationError`. The next page is shown once the transaction is applied. Django's permissions
    still hold.
    """

    partition: int | None = None
    """The partition of all decisions. Override `get_partition` instead if it depends on the object."""
    timeout: float = 30
    """The seconds that a decision may take, and then the wait for `apply`."""

    def get_partition(self, request: HttpRequest, obj: Any) -> int:
        """The partition of the decisions about `obj`."""
        if self.partition is None:
            raise ImproperlyConfigured(f"{type(self).__name__} needs `partition` or `get_partition` for its decisions")
        return self.partition

    def decide_save(
        self, decision: Decision, request: HttpRequest, obj: Any, form: ModelForm[Any], change: bool
    ) -> None:
        """Appends the transaction that adds `obj`, or changes it if `change` is true.

        `obj` has the form's values, but was read before the snapshot: query whatever the decision depends on. Only
        `form.cleaned_data` has many-to-many fields. If the form has no primary key, choose one and set `obj.pk`.
        """
        raise NotImplementedError

    def decide_delete(self, decision: Decision, request: HttpRequest, obj: Any) -> None:
        """Appends the transaction that deletes `obj`, which was read in the decision's snapshot."""
        raise NotImplementedError

    def has_add_permission(self, request: HttpRequest) -> bool:
        return self._overrides("decide_save") and super().has_add_permission(request)

    def has_change_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return self._overrides("decide_save") and super().has_change_permission(request, obj)

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return self._overrides("decide_delete") and super().has_delete_permission(request, obj)

    def has_decide_permission(self, request: HttpRequest) -> bool:
        """Whether the user may run an `action`. That needs Django's permission to change, but no `decide_save`."""
        return super().has_change_permission(request)

    def get_inline_instances(self, request: HttpRequest, obj: Any = None) -> list[Any]:
        """The inlines of the log's models are read-only, because Django would save their rows itself."""
        inlines = super().get_inline_instances(request, obj)
        for inline in inlines:
            if table_of(inline.model) in owned_tables():
                vars(inline).update(has_add_permission=_never, has_change_permission=_never)
                vars(inline).update(has_delete_permission=_never, max_num=0)
        return inlines

    def check(self, **named: Any) -> list[checks.CheckMessage]:
        errors = super().check(**named)
        if self.list_editable:
            problem = "`list_editable` can't be used, because Django saves the list in one database transaction."
            errors.append(checks.Error(problem, hint="Use an action instead.", obj=type(self), id="waltz.E001"))
        if table_of(self.model) not in owned_tables():
            problem = f'{self.opts.label} is not in WALTZ["OWNED_MODELS"].'
            hint = "Add it, so that other pages and inlines can't write it either."
            errors.append(checks.Error(problem, hint=hint, obj=type(self), id="waltz.E002"))
        return errors

    # A decision can't run in `atomic()`. Django puts the next two views into it, and with ATOMIC_REQUESTS all views.

    def get_urls(self) -> list[URLPattern]:
        urls = super().get_urls()
        for url in urls:
            url.callback = transaction.non_atomic_requests(database_alias())(url.callback)
        return urls

    @method_decorator(csrf_protect)
    def changeform_view(
        self,
        request: HttpRequest,
        object_id: str | None = None,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        view: Callable[..., HttpResponse] = self._changeform_view  # type: ignore[attr-defined]
        try:
            return view(request, object_id, form_url, extra_context)
        except _Rejected as rejected:
            # The form is now invalid, so Django shows it again with the user's input.
            vars(request)["waltz_rejection"] = rejected.error
            return view(request, object_id, form_url, extra_context)

    @method_decorator(csrf_protect)
    def delete_view(
        self, request: HttpRequest, object_id: str, extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        view: Callable[..., HttpResponse] = self._delete_view  # type: ignore[attr-defined]
        try:
            return view(request, object_id, extra_context)
        except _Rejected as rejected:
            return self._back_with_errors(request, rejected)

    def response_action(self, request: HttpRequest, *arguments: Any, **named: Any) -> HttpResponse | None:
        try:
            return super().response_action(request, *arguments, **named)
        except _Rejected as rejected:
            return self._back_with_errors(request, rejected)

    def get_form(self, request: HttpRequest, obj: Any = None, change: bool = False, **named: Any) -> Any:
        form: Any = super().get_form(request, obj, change, **named)
        rejection = vars(request).get("waltz_rejection")
        return form if rejection is None else _with_error(form, rejection)

    def save_model(self, request: HttpRequest, obj: Any, form: ModelForm[Any], change: bool) -> None:
        def decide(decision: Decision) -> None:
            self.decide_save(decision, request, obj, form, change)
            if obj.pk is None:
                raise ImproperlyConfigured(f"{type(self).__name__}.decide_save has to set `obj.pk` for a new object")

        try:
            has_appended = self._submit(request, obj, decide)
        except ValidationError as error:
            raise _Rejected(error) from error
        if not has_appended and (form.has_changed() or not change):
            raise _Rejected(ValidationError(_DECLINED))

    def save_related(self, request: HttpRequest, form: ModelForm[Any], formsets: Any, change: bool) -> None:
        """Leaves the many-to-many fields to `decide_save`."""
        for formset in formsets:
            self.save_formset(request, form, formset, change=change)

    def delete_model(self, request: HttpRequest, obj: Any) -> None:
        self._decide_each(request, [obj], self.decide_delete, self._log_deleted)

    def delete_queryset(self, request: HttpRequest, queryset: QuerySet[Any]) -> None:
        self._decide_each(request, queryset, self.decide_delete, self._log_deleted)

    # Django adds a deletion to the history before it happens, and relies on a rollback if it is refused.
    def log_deletions(self, request: HttpRequest, queryset: Any) -> Any:
        return []

    def _log_deleted(self, request: HttpRequest, obj: Any) -> None:
        # Django's own view passes a list too.
        objects: Any = [obj]
        super().log_deletions(request, objects)

    def _decide_each(
        self, request: HttpRequest, objects: Iterable[Model], decide: Decide, log: Callable[[HttpRequest, Any], object]
    ) -> int:
        """Submits a decision for each object, and returns their number. Raises `_Rejected` last if any refuses."""
        done = 0
        reasons: list[str] = []
        for obj in list(objects):
            try:
                if not self._submit(request, obj, functools.partial(self._decide_on_current, decide, request, obj)):
                    raise ValidationError(_DECLINED)
            except ValidationError as error:
                reasons.extend(f"{obj}: {reason}" for reason in error.messages)
            else:
                log(request, obj)
                done += 1
        if reasons and done:
            self.message_user(request, f"Done for {done} {model_ngettext(self.opts, done)}.", messages.WARNING)
        if reasons:
            raise _Rejected(ValidationError(reasons))
        return done

    def _decide_on_current(self, decide: Decide, request: HttpRequest, obj: Model, decision: Decision) -> None:
        current = self.get_queryset(request).filter(pk=obj.pk).first()
        if current is None:
            raise ValidationError("It does not exist any more.")
        decide(decision, request, current)

    def _submit(self, request: HttpRequest, obj: Model, decide: Callable[[Decision], None]) -> bool:
        """Returns whether the decision has appended a transaction, once that is applied."""
        partition = self.get_partition(request, obj)
        decided = _service.submit(partition, decide, timeout=self.timeout)
        if decided.id is not None:
            _service.client().wait_applied(partition, decided.id, timeout=self.timeout)
        return decided.id is not None

    def _back_with_errors(self, request: HttpRequest, rejected: _Rejected) -> HttpResponse:
        for reason in rejected.error.messages:
            self.message_user(request, reason, messages.ERROR)
        return HttpResponseRedirect(request.get_full_path())

    def _overrides(self, method: str) -> bool:
        return getattr(type(self), method) is not getattr(ModelAdmin, method)


def action(
    *, description: str | None = None, permissions: Iterable[str] = ("decide",)
) -> Callable[[Callable[[Any, Decision, HttpRequest, Any], object]], Action]:
    """Turns the method `decide(self, decision, request, obj)` of a `ModelAdmin` into an action. List it in `actions`.

    Each selected object gets its own decision, and is read in that decision's snapshot. If one decision raises
    `ValidationError`, the others still run. By default the user needs Django's permission to change the model.
    """

    def decorate(decide: Callable[[Any, Decision, HttpRequest, Any], object]) -> Action:
        name = description or decide.__name__.replace("_", " ").capitalize()

        @functools.wraps(decide)
        def run(model_admin: ModelAdmin, request: HttpRequest, queryset: QuerySet[Any]) -> None:
            log = functools.partial(model_admin.log_change, message=str(name))
            done = model_admin._decide_each(request, queryset, functools.partial(decide, model_admin), log)
            objects = model_ngettext(model_admin.opts, done)
            model_admin.message_user(request, f"Done for {done} {objects}.", messages.SUCCESS)

        return admin.action(description=name, permissions=list(permissions))(run)

    return decorate


def _never(*_: object, **__: object) -> bool:
    return False


def _with_error(form: Any, error: ValidationError) -> Any:
    """A subclass of the form that is never valid."""

    def full_clean(self: Any) -> None:
        form.full_clean(self)
        is_for_shown_fields = all(name in self.fields for name in getattr(error, "error_dict", ()))
        self.add_error(None, error if is_for_shown_fields else error.messages)

    return type(form)(form.__name__, (form,), {"full_clean": full_clean})
