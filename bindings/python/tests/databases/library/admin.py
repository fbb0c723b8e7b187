import json

from django.contrib import admin
from django.core.exceptions import ValidationError
from django.forms import ModelForm
from django.http import HttpRequest

import waltz
from waltz.django.admin import ModelAdmin, action

from .models import Book, Loan, Shelf


class LoanInline(admin.TabularInline):
    model = Loan


@admin.register(Book)
class BookAdmin(ModelAdmin):
    partition = 0
    fields = ("isbn", "title")
    inlines = (LoanInline,)

    def decide_save(
        self, decision: waltz.Decision, request: HttpRequest, obj: Book, form: ModelForm, change: bool
    ) -> None:
        if Book.objects.filter(isbn=obj.isbn).exists() != change:
            raise ValidationError({"isbn": "A new book needs a new ISBN, and a book keeps its ISBN."})
        data = json.dumps({"isbn": obj.isbn, "title": obj.title})
        decision.append(data, event="book-saved", write_locks=[waltz.Lock("book", obj.isbn)])

    def decide_delete(self, decision: waltz.Decision, request: HttpRequest, obj: Book) -> None:
        if Loan.objects.filter(book=obj).exists():
            raise ValidationError("It is on loan.")
        decision.append(json.dumps(obj.isbn), event="book-deleted", write_locks=[waltz.Lock("book", obj.isbn)])


@admin.register(Shelf)
class ShelfAdmin(admin.ModelAdmin):
    """What a new user tries first."""

    def save_model(self, request: HttpRequest, obj: Shelf, form: ModelForm, change: bool) -> None:
        waltz.django.submit(0, lambda decision: decision.append("0"))


class LoanAdmin(ModelAdmin):
    partition = 0
    actions = ("renew",)

    @action(description="Renew for two weeks")
    def renew(self, decision: waltz.Decision, request: HttpRequest, loan: Loan) -> None:
        if loan.days >= 28:
            raise ValidationError("It was renewed before.")
        decision.append(json.dumps(loan.pk), event="renewed", write_locks=[waltz.Lock("book", loan.pk)])


admin.site.register(Loan, LoanAdmin)
